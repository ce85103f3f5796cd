// The audit log.

import { call } from "../api.js";
import { h } from "../dom.js";
import { Filters } from "../filters.js";
import { time } from "../format.js";
import { live } from "../poll.js";
import { badge, card, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @param {import("../session.js").Visit} visit */
export function auditPage({ query, signal }) {
  const filters = new Filters(query, {
    search: { label: "Search", placeholder: "Person, change or subject" },
    outcome: { label: "Outcome", choices: { "": "any", done: "done", refused: "refused" } },
    since: { label: "From", type: "datetime-local" },
    until: { label: "Until", type: "datetime-local" },
  });
  const { pager } = filters;
  const rows = live(signal, EVERY_MS, async () => {
    const { records, next } = await call("readAuditLog", {
      ...filters.values,
      before: Number(pager.position),
      limit: 50,
    });
    const all = table(records, filters.empty("Nothing was changed yet."), (it) => ({
      Time: time(it.at),
      Who: [it.who, h("small", {}, [it.door, it.address].filter(Boolean).join(" from "))],
      Change: h("b", {}, it.action),
      Subject: [it.subject, h("small", {}, it.details)],
      Outcome: [badge(it.outcome === "done" ? "good" : "bad", it.outcome), h("small", {}, it.reason)],
    }));
    return [all, pager.buttons(next ? String(next) : "")];
  });
  return card("Changes, the latest first", [], filters.element, rows);
}
