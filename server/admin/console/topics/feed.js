// Fills a tree from the API.

import { call } from "../api.js";
import { pause } from "../poll.js";
import { Tree } from "./tree.js";

/** @import {Scope} from "../session.js" */

export const SAMPLE_EVERY_MS = 1000;
/** The page handles clicks after this many rows. */
const CHUNK = 250;
/** Scans of retained messages take at most one part in this many of the time. */
const SCAN_SHARE = 30;

let kept = { key: "", tree: new Tree() };

/**
 * The last tree is kept while the user is on other pages.
 * @param {Scope} scope @param {string} filter
 */
export function treeFor(scope, filter) {
  const key = JSON.stringify([scope, filter]);
  if (kept.key !== key) kept = { key, tree: Object.assign(new Tree(), { filter }) };
  return kept.tree;
}

/** @template T @param {T[]} rows @param {(row: T) => void} add */
async function inChunks(rows, add) {
  for (let at = 0; at < rows.length; at += CHUNK) {
    // A hidden tab gets only one timer a second.
    if (at > 0 && !document.hidden) await new Promise((resolve) => setTimeout(resolve));
    rows.slice(at, at + CHUNK).forEach(add);
  }
}

/** @typedef {import("../operations").Operations["sampleTraffic"]["result"]} Sample */

/**
 * Returns a function that gives the next sample to `take`. When `signal` fires, `take` gets the last one.
 * @param {Scope} scope @param {string} filter @param {AbortSignal} signal @param {(sample: Sample) => unknown} take
 */
export function sampler(scope, filter, signal, take) {
  let id = "";
  /** @type {Promise<unknown>} */
  let idle = Promise.resolve();
  /** @param {boolean} stop */
  async function read(stop) {
    const sample = await call("sampleTraffic", { ...scope, filter, sampler: id, stop });
    id = sample.sampler;
    await take(sample);
    return sample;
  }
  // If this fails, the nodes end the sampler by themselves.
  signal.addEventListener("abort", () => idle.then(async () => id && read(true)).catch(() => {}));
  return async () => {
    signal.throwIfAborted();
    const reading = read(false);
    idle = Promise.allSettled([reading]);
    return reading;
  };
}

/** @param {Scope} scope @param {string} filter @param {AbortSignal} signal */
export function treeSampler(scope, filter, signal) {
  const tree = treeFor(scope, filter);
  tree.sampledSince = Date.now();
  return sampler(scope, filter, signal, ({ seconds, topics, exact }) => {
    tree.beginSample(seconds, exact);
    return inChunks(topics, (flow) => tree.addFlow(flow));
  });
}

/**
 * Returns a function that reads all retained messages, if that is due.
 * @param {Scope} scope @param {string} filter @param {AbortSignal} signal
 */
export function retainedScanner(scope, filter, signal) {
  const tree = treeFor(scope, filter);
  let due = 0;
  addEventListener("refresh", () => (due = 0), { signal });
  return async () => {
    if (performance.now() < due) return;
    let [after, spent] = ["", 0];
    do {
      const began = performance.now();
      const { messages, next } = await call("listRetained", {
        ...scope,
        filter: filter || "#",
        after,
        limit: 1000,
        payload_bytes: 256,
      });
      spent += performance.now() - began;
      await inChunks(messages, ({ topic, payload, payload_base64, bytes, published_on }) =>
        tree.addRetained(topic, { payload, payload_base64, payload_bytes: bytes }, published_on),
      );
      after = next;
    } while (after && (await pause(100, signal)));
    if (!after) tree.endScan();
    due = performance.now() + SCAN_SHARE * spent;
  };
}
