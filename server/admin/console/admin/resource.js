// What the pages for administration have in common.

import { h } from "../dom.js";
import { time } from "../format.js";
import { live, refresh } from "../poll.js";
import { Pager, badge, card, muted, prose, table } from "../widgets.js";

/** @import {Child} from "../dom.js" */
/** @import {Field} from "../forms/inputs.js" */

export const EVERY_MS = 5000;
const PER_PAGE = 50;

/**
 * A list in pages that keeps itself current.
 * @template T
 * @param {AbortSignal} signal
 * @param {{title: string, about: string, tools: Child, load: (page: {page: number, per_page: number}) => Promise<T[]>,
 *   cells: (item: T) => Record<string, Child>, filters?: import("../filters.js").Filters}} resource
 */
export function listCard(signal, { title, about, tools, load, cells, filters }) {
  const pager = filters?.pager ?? new Pager(refresh);
  const rows = live(signal, EVERY_MS, async () => {
    const page = Number(pager.position || 1);
    const items = await load({ page, per_page: PER_PAGE });
    return [
      table(items, page > 1 ? "No more." : (filters?.empty("None yet.") ?? "None yet."), cells),
      pager.buttons(items.length === PER_PAGE ? String(page + 1) : ""),
    ];
  });
  return card(title, tools, muted(prose(about)), filters?.element, rows);
}

/** @param {string} name @param {Child} [below] */
export const named = (name, below) => [h("b", {}, name), h("small", {}, below)];

/** @param {string} state */
export function stateBadge(state) {
  if (["ready", "running", "connected"].includes(state)) return badge("good", state);
  return badge(state === "paused" ? "plain" : "warn", state);
}

/** @param {{last_error: string | null, last_error_on?: string | null} | null} status */
export function lastError(status) {
  return (
    status?.last_error && [
      h("span", { class: "error" }, status.last_error),
      h("small", {}, time(status.last_error_on ?? null)),
    ]
  );
}

/**
 * A command gets a secret from a file, so that it is not in the shell's history.
 * @param {string} name @param {string} flag @returns {Field}
 */
export const secretField = (name, flag) => ({ name, kind: "secret", flag: () => ({ [flag]: "FILE" }) });

/** @param {string} name @param {string} label @param {string} flag @returns {Field} */
export const fileField = (name, label, flag) => ({ ...secretField(name, flag), label, kind: "file" });

/** @param {string} name @param {string} label @param {string} hint @returns {Field} */
export function durationField(name, label, hint) {
  /** @param {number} seconds */
  function withUnit(seconds) {
    const [unit, length] = Object.entries({ d: 86_400, h: 3600, m: 60 }).find(([, it]) => seconds % it === 0) ?? [
      "s",
      1,
    ];
    return seconds < 0 ? seconds : `${seconds / length}${unit}`;
  }
  return {
    name,
    label,
    hint,
    kind: "duration",
    flag: (value) => ({ [name.replace(/_s$/, "").replaceAll("_", "-")]: withUnit(Number(value)) }),
  };
}

/** @param {string} name @param {boolean} [current] @returns {Field} */
export function switchField(name, current, flag = name.replaceAll("_", "-")) {
  return { name, current, flag: (isOn) => ({ [isOn ? flag : `${flag}=false`]: true }) };
}
