// What clients were refused, and why. The page covers all brokers, because a wrong credential often names none.

import { call } from "../api.js";
import { h } from "../dom.js";
import { count, time } from "../format.js";
import { live, refresh } from "../poll.js";
import { absent, badge, card, input, mono, prose, row, table } from "../widgets.js";

/** @import {ClientRefusal} from "../operations" */
/** @import {Visit} from "../session.js" */

/** @param {{refusals: ClientRefusal[], absent: string[]}} found */
export function refusalTable(found) {
  const rows = table(found.refusals, "Nothing was refused lately.", (it) => ({
    Last: [time(it.last_on), it.times > 1 && h("small", {}, count(it.times, "time"))],
    Refused: badge("bad", it.what),
    Client: [it.client_id || "unknown", h("small", {}, it.address)],
    Reason: [h("b", {}, prose(it.reason)), h("div", {}, mono(it.detail)), h("small", {}, prose(it.advice))],
    Broker: [it.broker ? `${it.namespace}/${it.broker}` : "unknown", h("small", {}, it.node)],
  }));
  return [absent(found.absent), rows];
}

/** @param {Visit} visit */
export function refusalsPage({ signal }) {
  const client = input({
    type: "search",
    placeholder: "Exact client ID",
    "aria-label": "Exact client ID",
    oninput: refresh,
  });
  const rows = live(signal, 3000, async () =>
    refusalTable(await call("listVisibleRefusals", { client_id: client.value })),
  );
  return card("Recent refusals of all brokers", [], row(client), rows);
}
