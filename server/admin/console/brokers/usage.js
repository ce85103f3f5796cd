// Which brokers are behind a figure of the cluster.

import { NO_MAJORITY, Refusal, call } from "../api.js";
import { h } from "../dom.js";
import { Filters } from "../filters.js";
import { count } from "../format.js";
import { plot } from "../plot.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { card, muted, sizeCell, table } from "../widgets.js";
import { Readings, USAGE_EVERY_MS, rate } from "./figures.js";

/** @import {BrokerUsage} from "../operations" */
/** @import {Visit} from "../session.js" */

const MAX_ROWS = 50;
const LARGEST = 3;
const ORDERS = {
  "": "queued bytes",
  queued_messages: "queued messages",
  connections: "connections",
  sessions: "sessions",
  received_messages: "messages in",
  sent_messages: "messages out",
  retained_bytes: "retained bytes",
  dropped: "drops",
};

/** @type {Readings<"queued_bytes">} */
const totals = new Readings();

/** @param {{namespace: string, broker: string}} row */
const nameOf = ({ namespace, broker }) => `${namespace}/${broker}`;

/** @param {BrokerUsage} usage */
function brokerLink(usage) {
  const { account, namespace, broker } = usage;
  return h("a", { href: href("overview", { account, namespace, broker }) }, nameOf(usage));
}

/** @param {boolean} complete */
export const incomplete = (complete) => !complete && muted("A node or a shard is missing from these figures.");

/**
 * The plot for the cluster's page.
 * @param {AbortSignal} signal
 */
export function queuedBytes(signal) {
  async function render() {
    const { brokers, complete } = await call("readUsage", {});
    totals.add({ queued_bytes: brokers.reduce((sum, it) => sum + it.queued_bytes, 0) }, complete);
    const largest = brokers.filter((it) => it.queued_bytes > 0).sort((a, b) => b.queued_bytes - a.queued_bytes);
    const rows = table(largest.slice(0, LARGEST), "No messages are queued.", (it) => ({
      Broker: brokerLink(it),
      Queued: it.queued_messages,
      Size: sizeCell(it.queued_bytes),
    }));
    const figure = plot("Queued bytes", [totals.gauge("queued_bytes")], true, { isBytes: true, href: href("usage") });
    return card("Largest backlogs", [], h("div", { class: "columns even" }, figure, rows), incomplete(complete));
  }
  /** @param {unknown} error */
  function unlessReported(error) {
    // The cluster's status reports these.
    if (!(error instanceof Refusal) || error.code === NO_MAJORITY) return [];
    throw error;
  }
  return live(signal, USAGE_EVERY_MS, () => render().catch(unlessReported), []);
}

/** @param {BrokerUsage[]} brokers */
async function dropsByBroker(brokers) {
  /** @type {Map<string, number>} */
  const drops = new Map();
  for (const account of new Set(brokers.map((it) => it.account))) {
    const { counters } = await call("listAllCounters", { account });
    for (const row of counters) drops.set(nameOf(row), (drops.get(nameOf(row)) ?? 0) + row.dropped);
  }
  return drops;
}

/** @param {Visit} visit */
export function usagePage({ query, signal }) {
  const filters = new Filters(query, {
    search: { label: "Search", placeholder: "Namespace or broker" },
    sort: { label: "Sort by", choices: ORDERS },
  });
  /** @type {Map<string, import("./figures.js").Reading<"received_messages" | "sent_messages" | "dropped">>} */
  const previous = new Map();
  const list = live(signal, USAGE_EVERY_MS, async () => {
    const { search = "", sort = "queued_bytes" } = filters.values;
    const { brokers, complete } = await call("readUsage", {});
    const at = Date.now();
    const drops = sort === "dropped" ? await dropsByBroker(brokers) : undefined;
    const withRates = brokers.map((usage) => {
      const name = nameOf(usage);
      const before = previous.get(name);
      const now = { at, complete, values: { ...usage, dropped: drops ? (drops.get(name) ?? 0) : NaN } };
      previous.set(name, now);
      /** @param {"received_messages" | "sent_messages" | "dropped"} figure */
      const perSecond = (figure) => rate(figure, before, now);
      return {
        usage,
        received_messages: perSecond("received_messages"),
        sent_messages: perSecond("sent_messages"),
        dropped: perSecond("dropped"),
      };
    });
    /** @param {typeof withRates[number]} row @returns {number} */
    const rank = (row) => Reflect.get(sort in row ? row : row.usage, sort) ?? 0;
    const found = withRates
      .filter((it) => nameOf(it.usage).includes(search.toLowerCase()))
      .sort((a, b) => rank(b) - rank(a));
    const rows = table(found.slice(0, MAX_ROWS), filters.empty("There is no broker yet."), ({ usage, ...rates }) => ({
      Broker: brokerLink(usage),
      Connections: usage.connections,
      Sessions: usage.sessions,
      "In/s": rates.received_messages,
      "Out/s": rates.sent_messages,
      ...(drops && { "Drops/s": rates.dropped, Dropped: drops.get(nameOf(usage)) ?? 0 }),
      Queued: usage.queued_messages,
      "Queued bytes": sizeCell(usage.queued_bytes),
      "Retained bytes": sizeCell(usage.retained_bytes),
    }));
    return [
      rows,
      found.length > MAX_ROWS && muted(`The first ${MAX_ROWS} of ${count(found.length, "broker")}.`),
      incomplete(complete),
    ];
  });
  return card("Usage by broker", [], filters.element, list);
}
