// A picture of the nodes in their regions, with round trips and broken links.

import { h, svg } from "../dom.js";
import { duration } from "../format.js";

/** @import {ClusterStatus, Member} from "../operations" */
/** @import {Tone} from "../widgets.js" */
/** @typedef {{x: number, y: number}} Point */
/** @typedef {Point & {members: Member[]}} Place A node or a region. */

/** The least distance between two nodes, and the room around the outermost ones. */
const SPACING = 76;
const MARGIN = 46;
/** Rings are this much wider than high. */
const STRETCH = 1.35;
/** More places than this get no lines for their round trips, because the labels would overlap. */
const MAX_LINKED = 6;
const MAX_NAME = 14;
const SYMBOLS = { good: "✓", warn: "!", bad: "✕", plain: "–" };
/** @type {Record<string, string>} */
const FAULTS = { tcp: "broken", relayed: "relayed", udp: "no UDP" };

/** @param {ClusterStatus} status @param {Member} member @returns {[Tone, string]} */
export function stateOf(status, { id, state, leased, dead, leaving, drained }) {
  if (status.in_minority) return state === "alive" ? ["warn", "no majority"] : ["bad", "unreachable"];
  if (dead) return ["bad", "dead"];
  if (state === "down" || (state === "unknown" && !leased)) return ["bad", "down"];
  if (!leased) return ["bad", "no lease"];
  if (state !== "alive") return ["warn", state];
  if (leaving || drained) return ["plain", leaving ? "leaving" : "drained"];
  return id === status.node && !status.ready ? ["warn", "not ready"] : ["good", "up"];
}

/** @param {number} count @param {number} spacing */
const ringRadius = (count, spacing) => (count > 1 ? spacing / 2 / Math.sin(Math.PI / count) : 0);

/** @param {Point} centre @param {number} index @param {number} count @param {number} spacing @returns {Point} */
function onRing({ x, y }, index, count, spacing) {
  const angle = (Math.PI * (2 * index - (count % 2 ? 0 : 1))) / count;
  const radius = ringRadius(count, spacing);
  return { x: x + STRETCH * radius * Math.sin(angle), y: y - radius * Math.cos(angle) };
}

/** @param {Point[]} points @param {number} margin */
function around(points, margin) {
  const [xs, ys] = [points.map((it) => it.x), points.map((it) => it.y)];
  const [x, y] = [Math.min(...xs) - margin * STRETCH, Math.min(...ys) - margin];
  return { x, y, width: Math.max(...xs) + margin * STRETCH - x, height: Math.max(...ys) + margin - y };
}

/** @param {Member[]} members */
function layOut(members) {
  const names = [...new Set(members.map((member) => member.region))];
  const groups = names.map((name) => members.filter((member) => member.region === name));
  const spacing = names.length === 1 && members.length <= MAX_LINKED ? 2.2 * SPACING : SPACING;
  const widest = 2 * ringRadius(Math.max(...groups.map((it) => it.length)), spacing);
  return groups.map((members, index) => {
    const centre = onRing({ x: 0, y: 0 }, index, groups.length, 1.2 * widest + 3 * MARGIN);
    const nodes = members.map((member, at) => ({ ...onRing(centre, at, members.length, spacing), members: [member] }));
    const box = around(nodes, MARGIN);
    return { x: centre.x, y: box.y + box.height / 2, name: names[index], members, nodes, box };
  });
}

/**
 * The median between the nodes that are up.
 * @param {ClusterStatus} status @param {Place} a @param {Place} b
 */
function roundTrip(status, a, b) {
  const [here, there] = [a, b].map(
    ({ members }) => new Set(members.filter((it) => stateOf(status, it)[0] !== "bad").map((it) => it.id)),
  );
  const trips = status.round_trips.filter(
    ({ from, to }) => (here.has(from) && there.has(to)) || (here.has(to) && there.has(from)),
  );
  const median = trips.sort((x, y) => x.round_trip_ms - y.round_trip_ms).at(trips.length / 2);
  const loss = median?.lost_percent ? `, ${median.lost_percent}% lost` : "";
  return { text: median ? duration(median.round_trip_ms) + loss : "", isDown: here.size === 0 || there.size === 0 };
}

/** @param {Point} a @param {Point} b @param {Tone} tone @param {string} text @param {number} along Where the text is. */
function link(a, b, tone, text, along = 0.5) {
  const label = svg("text", { x: a.x + (b.x - a.x) * along, y: a.y + (b.y - a.y) * along }, text);
  return svg("g", { class: `link ${tone}` }, svg("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y }), label);
}

/** @param {ClusterStatus} status @param {Place} place */
function node(status, { x, y, members: [member] }) {
  const [tone, state] = stateOf(status, member);
  const { name } = member;
  return svg(
    "g",
    { class: `node ${tone}`, transform: `translate(${x} ${y})` },
    svg("title", {}, `${name}: ${state}`),
    svg("circle", { r: 15 }),
    svg("text", { class: "symbol" }, SYMBOLS[tone]),
    svg("text", { y: 28 }, name.length > MAX_NAME ? `…${name.slice(1 - MAX_NAME)}` : name),
  );
}

/** @param {Place[]} places */
const pairs = (places) => places.flatMap((a, index) => places.slice(index + 1).map((b) => [a, b]));

/** @param {ClusterStatus} status @param {Member[]} members */
export function nodeMap(status, members) {
  const regions = layOut(members);
  const nodes = regions.flatMap((region) => region.nodes);
  const faults = new Map(
    status.broken_links.flatMap(({ from, to, fault }) => [
      [`${from} ${to}`, fault],
      [`${to} ${from}`, fault],
    ]),
  );
  /**
   * All links of a node that is down are broken, and would only hide the rest.
   * @param {Place} a @param {Place} b
   */
  const faultOf = (a, b) =>
    [a, b].every((it) => stateOf(status, it.members[0])[0] !== "bad") &&
    faults.get(`${a.members[0].id} ${b.members[0].id}`);
  const places = regions.length > 1 ? regions : nodes;
  const trips = pairs(places.length > MAX_LINKED ? [] : places).map(([a, b]) => {
    const { text, isDown } = roundTrip(status, a, b);
    // With an even number of places, the diagonals meet in the middle.
    const along = places.length > 2 && Math.hypot(a.x + b.x, a.y + b.y) < MARGIN ? 0.38 : 0.5;
    return !(places === nodes && faultOf(a, b)) && link(a, b, isDown ? "bad" : "plain", text, along);
  });
  const broken = pairs(nodes).map(([a, b]) => {
    const fault = faultOf(a, b);
    return fault && link(a, b, fault === "tcp" ? "bad" : "warn", faults.size <= 2 * MAX_LINKED ? FAULTS[fault] : "");
  });
  const boxes = regions.map((region) => {
    const { box, name } = region;
    const inside = svg(
      "text",
      { class: "inside", x: box.x + box.width - 12, y: box.y + 17 },
      roundTrip(status, region, region).text,
    );
    const title = svg("text", { x: box.x + 12, y: box.y + 17 }, name);
    return svg("g", { class: "region" }, svg("rect", { ...box, rx: 12 }), title, inside);
  });
  const { x, y, width, height } = around(nodes, MARGIN + 2);
  const frame = {
    viewBox: `${x} ${y} ${width} ${height}`,
    width,
    role: "img",
    "aria-label": "The nodes and their links",
  };
  return h(
    "div",
    { class: "map" },
    svg(
      "svg",
      frame,
      places === nodes ? [boxes, trips] : [trips, boxes],
      broken,
      nodes.map((it) => node(status, it)),
    ),
  );
}
