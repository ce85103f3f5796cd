// Turns readings of usage into rates and plots. The nodes keep no history by broker, so a plot has what this tab has read.

/** @import {Series} from "../plot.js" */
/** @template {string} F @typedef {{at: number, complete: boolean, values: Record<F, number>}} Reading */

export const USAGE_EVERY_MS = 2000;
const HOUR_MS = 3_600_000;

/**
 * The increase of a counter per second. Unknown if a node has restarted, or is in only one of the readings.
 * @template {string} F @param {F} figure @param {Reading<F> | undefined} before @param {Reading<F>} now
 */
export function rate(figure, before, now) {
  if (!before || before.complete !== now.complete || now.at <= before.at) return undefined;
  const increase = now.values[figure] - before.values[figure];
  return increase >= 0 ? (1000 * increase) / (now.at - before.at) : undefined;
}

/** @template {string} F */
export class Readings {
  /** @type {Reading<F>[]} */
  #all = [];

  /** @param {Record<F, number>} values @param {boolean} complete */
  add(values, complete) {
    const at = Date.now();
    this.#all = [...this.#all.filter((it) => at - it.at < HOUR_MS), { at, complete, values }];
  }

  /** @param {F} figure @returns {Series} */
  gauge(figure, name = "") {
    return { name, points: this.#all.map(({ at, values }) => [at, values[figure]]) };
  }

  /** @param {F} figure @param {string} name @returns {Series} */
  rates(figure, name) {
    /** @type {Series["points"]} */
    const points = [];
    for (const [index, reading] of this.#all.entries()) {
      const value = rate(figure, this.#all[index - 1], reading);
      if (value !== undefined) points.push([reading.at, value]);
    }
    return { name, points };
  }
}
