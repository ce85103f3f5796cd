// Keeps parts of a page current, but only while somebody looks.

import { h, update } from "./dom.js";
import { reason } from "./format.js";
import { notice } from "./widgets.js";

/** @import {Child} from "./dom.js" */

/** A hidden tab goes on for this long, so that it shows what the user did in a terminal meanwhile. */
const HIDDEN_MS = 60_000;

let hiddenSince = performance.now();
document.addEventListener("visibilitychange", () => (hiddenSince = performance.now()));

/** Ends all pauses, because the user has changed something. */
export const refresh = () => dispatchEvent(new Event("refresh"));

/** @param {number} ms @param {AbortSignal} signal @returns {Promise<boolean>} Whether to go on. */
export async function pause(ms, signal) {
  do {
    const over = new AbortController();
    await new Promise((resolve) => {
      setTimeout(resolve, ms);
      for (const event of ["refresh", "visibilitychange"]) addEventListener(event, resolve, { signal: over.signal });
    });
    over.abort();
  } while (!signal.aborted && document.hidden && performance.now() - hiddenSince > HIDDEN_MS);
  return !signal.aborted;
}

/**
 * An element that shows what `render` returns, again and again. After an error it keeps its content, dimmed.
 * @param {AbortSignal} signal @param {number} everyMs @param {() => Promise<Child>} render @param {Child} first Shown until then.
 */
export function live(signal, everyMs, render, first = h("p", { class: "muted loading" }, "Loading…")) {
  const problem = h("div", { role: "status" });
  const content = h("div", { class: "stack" }, first);
  async function follow() {
    let isOutdated;
    addEventListener("refresh", () => (isOutdated = true), { signal });
    do {
      isOutdated = false;
      try {
        update(content, await render());
        update(problem);
      } catch (error) {
        content.querySelector(".loading")?.remove();
        update(problem, notice("bad", reason(error)));
      }
      content.classList.toggle("stale", problem.hasChildNodes());
    } while (await pause(isOutdated ? 0 : everyMs, signal));
  }
  follow();
  return h("div", { class: "stack live" }, problem, content);
}
