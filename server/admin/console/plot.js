// A line chart that ends now.

import { h, svg, update } from "./dom.js";
import { duration, short, size, time } from "./format.js";

/** @typedef {{name: string, points: [at: number, value: number][]}} Series The oldest point first. */

const SPANS_MS = [1, 2, 5, 10, 20, 30, 60].map((minutes) => minutes * 60_000);

/**
 * Round numbers below and above the values.
 * @param {number[]} values @param {boolean} isCount
 */
function scale(values, isCount) {
  const [least, most] = isCount ? [0, Math.max(1, ...values)] : [Math.min(...values), Math.max(...values)];
  if (least === most) return [least - (Math.abs(least) || 1), most + (Math.abs(most) || 1)];
  const step = 10 ** Math.floor(Math.log10(most - least));
  return [Math.floor(least / step), Math.ceil(most / step)].map((steps) => Number((steps * step).toPrecision(15)));
}

/**
 * @param {string} title @param {Series[]} all @param {boolean} isCount Counts are rounded, and their axis begins at 0.
 * @param {{isBytes?: boolean, href?: string}} options The title leads to `href`.
 */
export function plot(title, all, isCount, { isBytes, href } = {}) {
  const now = Date.now();
  const text = isBytes ? size : isCount ? short : String;
  const points = all.flatMap((series) => series.points);
  const age = now - Math.min(now, ...points.map(([at]) => at));
  const span = SPANS_MS.find((it) => it >= age) ?? age;
  const values = points.map(([, value]) => value);
  const [low, high] = isBytes ? [0, 2 ** Math.ceil(Math.log2(Math.max(1, ...values)))] : scale(values, isCount);

  /** @param {number} moment */
  const valuesAt = (moment) =>
    all.map(({ name, points }, index) => {
      const point = points.findLast(([at]) => at <= moment);
      return h("span", { class: `series-${index}` }, h("b", {}, point ? text(point[1]) : "–"), ` ${name} `);
    });
  /** @param {PointerEvent & {currentTarget: HTMLElement}} event */
  function onpointermove({ currentTarget, clientX }) {
    const { right, width } = currentTarget.getBoundingClientRect();
    const moment = now - (span * (right - clientX)) / width;
    const tip = currentTarget.querySelector(".tip");
    if (tip) update(tip, `${time(moment)} `, valuesAt(moment));
  }
  const lines = all.map(({ points }, index) => {
    const corners = points.map(([at, value]) => [
      100 - (100 * (now - at)) / span,
      (100 * (high - value)) / (high - low) || 0,
    ]);
    if (corners.length === 0) return undefined;
    const line = `M${corners.join("L")}H100`;
    const area = isCount && svg("path", { class: "area", d: `${line}V100H${corners[0][0]}Z` });
    return svg("g", { class: `series-${index}` }, area, svg("path", { class: "line", d: line }));
  });
  const label = `${title} during the last ${duration(span)}, between ${text(low)} and ${text(high)}`;
  const picture = svg(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
    lines,
  );
  return h(
    "figure",
    { class: "plot", "aria-label": title },
    h("figcaption", {}, h("div", {}, href ? h("a", { href }, title) : title), valuesAt(Infinity)),
    h("div", { class: "axis y" }, h("span", {}, text(high)), h("span", {}, text(low))),
    h("div", { class: "canvas", onpointermove }, picture, h("div", { class: "tip" })),
    h("div", { class: "axis x" }, h("span", {}, `${duration(span)} ago`), h("span", {}, "now")),
  );
}
