// The totals of all nodes for the last hour.

import { call } from "../api.js";
import { h } from "../dom.js";
import { plot } from "../plot.js";
import { href } from "../session.js";
import { muted } from "../widgets.js";

/** @import {NodeHistory} from "../operations" */
/** @import {Series} from "../plot.js" */

const HOUR_MS = 3_600_000;
const FIGURES = /** @type {const} */ (["connections", "received", "sent", "dropped", "queued"]);

/** A node's history dies with it, so the page keeps what it has read. @type {Map<string, NodeHistory & {at: number}>} */
const known = new Map();

/**
 * The last `length` values, after `missed` intervals without any.
 * @param {number[]} values @param {number} missed @param {number} length
 */
const aged = (values, missed, length) => [...values, ...Array(Math.min(missed, length)).fill(0)].slice(-length);

export async function historyPlots() {
  const { interval_s, nodes, absent } = await call("readHistory", {});
  const [now, step] = [Date.now(), interval_s * 1000];
  /** @param {NodeHistory & {at: number}} node @param {typeof FIGURES[number]} figure */
  const untilNow = (node, figure) =>
    aged(node[figure], Math.max(0, Math.round((now - node.at) / step)), HOUR_MS / step);
  for (const node of nodes) {
    const before = known.get(node.node);
    for (const figure of FIGURES) {
      // After a restart, the node lacks the older values. A difference of one comes from rounding.
      const older = before ? untilNow(before, figure) : [];
      const lacking = older.length - node[figure].length;
      if (lacking > 1) node[figure].unshift(...older.slice(0, lacking));
    }
    known.set(node.node, { ...node, at: now });
  }
  /** @param {typeof FIGURES[number]} figure @param {string} name @param {number} divisor @returns {Series} */
  function sum(figure, name = "", divisor = 1) {
    /** @type {Series["points"]} */
    const points = [];
    for (const node of known.values()) {
      untilNow(node, figure)
        .reverse()
        .forEach((value, age) => ((points[age] ??= [now - age * step, 0])[1] += value / divisor));
    }
    return { name, points: points.reverse() };
  }
  /** @param {string} title @param {string} sort The same figure by broker. @param {Series[]} series */
  const tile = (title, sort, ...series) =>
    h("div", { class: "card" }, plot(title, series, true, { href: href("usage", { sort }) }));
  const plots = [
    tile("Connections", "connections", sum("connections")),
    tile("Messages a second", "received_messages", sum("received", "in", interval_s), sum("sent", "out", interval_s)),
    tile("Drops a second", "dropped", sum("dropped", "", interval_s)),
    tile("Queued messages", "queued_messages", sum("queued")),
  ];
  return [
    h("div", { class: "tiles" }, plots),
    absent.length > 0 && muted(`The plots have no current figures from ${absent.join(", ")}.`),
  ];
}
