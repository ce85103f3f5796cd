// The audit log.

import { call } from "../api.js";
import { h } from "../dom.js";
import { time } from "../format.js";
import { live, refresh } from "../poll.js";
import { Pager, badge, card, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @param {import("../session.js").Visit} visit */
export function auditPage({ signal }) {
  const pager = new Pager(refresh);
  const rows = live(signal, EVERY_MS, async () => {
    const { records, next } = await call("readAuditLog", { before: Number(pager.position), limit: 50 });
    const all = table(records, "Nothing was changed yet.", (it) => ({
      Time: time(it.at),
      Who: [it.who, h("small", {}, [it.door, it.address].filter(Boolean).join(" from "))],
      Change: h("b", {}, it.action),
      Subject: [it.subject, h("small", {}, it.details)],
      Outcome: [badge(it.outcome === "done" ? "good" : "bad", it.outcome), h("small", {}, it.reason)],
    }));
    return [all, pager.buttons(next ? String(next) : "")];
  });
  return card("Changes, the latest first", [], rows);
}
