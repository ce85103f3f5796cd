// One topic: its last value, plots of its numbers, its retained message, subscribers and recent messages.

import { call } from "../api.js";
import { clientLink } from "../clients/list.js";
import { h } from "../dom.js";
import { count, decoded, numbersIn, short, size, time, whole } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { plot } from "../plot.js";
import { live } from "../poll.js";
import { href, may } from "../session.js";
import { absent, facts, muted, payloadBlock, propertiesOf, row, table } from "../widgets.js";
import { SAMPLE_EVERY_MS, sampler } from "./feed.js";
import { recentMessages } from "./recent.js";

/** @import {Encoded} from "../format.js" */
/** @import {Series} from "../plot.js" */
/** @import {Scope} from "../session.js" */
/** @import {Entry, Tree} from "./tree.js" */

const MAX_PLOTS = 4;
const MAX_POINTS = 300;
const MAX_SUBSCRIBERS = 50;
const PAYLOAD_BYTES = 16_384;

/** @param {Encoded} encoded */
const payload = (encoded) => (may("user") ? payloadBlock(decoded(encoded)) : muted("A viewer sees no payloads."));

/**
 * @param {Tree} tree @param {Entry} entry
 * @param {{last?: Encoded, lastAt: number, ownRate?: number}} known From the topic's own sampler, once it has a message.
 */
export function summary(tree, entry, { last, lastAt, ownRate } = entry) {
  const isBranch = entry.children.length > 0;
  const rate = tree.knowsRate(entry) ? tree.rate(entry) : isBranch ? undefined : ownRate;
  return [
    facts({
      Topics: isBranch && whole(entry.topics),
      [isBranch ? "Messages of all" : "Messages"]:
        rate === undefined ? "too few in the sample" : `${short(rate)} a second`,
      Size: last && size(last.payload_bytes),
      "Last seen": time(lastAt),
    }),
    last && [h("h3", {}, "Last value"), payload(last)],
  ];
}

/**
 * A sampler for one topic misses no last value, and keeps longer payloads.
 * @param {Scope} scope @param {Tree} tree @param {Entry} entry @param {AbortSignal} signal
 */
function values(scope, tree, entry, signal) {
  /** @type {Map<string, Series["points"]>} */
  const numbers = new Map();
  /** @type {{last: Encoded, lastAt: number} | undefined} */
  let latest;
  const total = { messages: 0, seconds: 0 };
  /** @param {Encoded} encoded */
  function addPoints(encoded) {
    for (const [name, value] of numbersIn(decoded(encoded))) {
      const points = numbers.get(name) ?? (numbers.size < MAX_PLOTS && []);
      if (points) numbers.set(name, [...points.slice(1 - MAX_POINTS), [Date.now(), value]]);
    }
  }
  if (entry.last) addPoints(entry.last);
  const read = sampler(scope, entry.path, signal, ({ topics, seconds }) => {
    total.seconds += seconds;
    for (const flow of topics) {
      latest = { last: flow, lastAt: Date.now() };
      total.messages += flow.messages;
      addPoints(flow);
    }
  });
  async function render() {
    if (entry.isTopic) await read();
    const plots = [...numbers].map(([name, points]) => plot(name, [{ name: "", points }], false));
    return [
      summary(tree, entry, latest && { ...latest, ownRate: total.messages / total.seconds }),
      h("div", { class: "tiles" }, plots),
    ];
  }
  return live(signal, SAMPLE_EVERY_MS, render, summary(tree, entry));
}

/** @param {Scope} scope @param {string} text @param {string} filter */
function deletion(scope, text, filter) {
  return action(text, "deleteRetained", {
    title: `Delete what is retained at ${filter}`,
    warning: "This cannot be undone. Subscribers get an empty message for each deleted one.",
    request: { ...scope, filter },
    command: inBroker(scope, "retained delete", [filter]),
    async send(request) {
      for (let after = "", deleted = 0; ;) {
        const part = await call("deleteRetained", { ...request, after });
        deleted += part.deleted;
        if (part.remaining > 0) throw new Error(`stopped after ${count(deleted, "message")}: ${part.reason}`);
        if (!(after = part.next)) return part;
      }
    },
  });
}

/** @param {Scope} scope @param {Entry} entry */
async function retained(scope, entry) {
  const { messages } = await call("listRetained", { ...scope, filter: entry.path, payload_bytes: PAYLOAD_BYTES });
  return messages.map((message) => [
    h("header", {}, h("h3", {}, "Retained message"), deletion(scope, "Delete", message.topic)),
    facts({ Published: time(message.published_on), QoS: message.qos, ...propertiesOf(message) }),
    payload({ ...message, payload_bytes: message.bytes }),
  ]);
}

/** @param {Scope} scope @param {Entry} entry */
async function subscribers(scope, entry) {
  const found = await call("traceMessages", { ...scope, publish: entry.path });
  const more = Math.max(0, found.steps.length - MAX_SUBSCRIBERS) + found.missed;
  const list = table(found.steps.slice(0, MAX_SUBSCRIBERS), "Nobody subscribes to this topic.", (it) => ({
    Client: clientLink(it.client_id),
    State: `${it.node}: ${it.detail}`,
  }));
  return [h("h3", {}, "Subscribers"), absent(found.absent), list, more > 0 && muted(`And ${whole(more)} more.`)];
}

/** @param {Scope} scope @param {Tree} tree @param {Entry} entry @param {AbortSignal} signal */
export function details(scope, tree, entry, signal) {
  const isBranch = entry.children.length > 0;
  const filter = isBranch ? tree.filterOf(entry) : entry.path;
  return [
    values(scope, tree, entry, signal),
    entry.isTopic && [retained, subscribers].map((part) => live(signal, 3000, () => part(scope, entry), [])),
    row(
      isBranch && h("a", { class: "button", href: href("topics", { filter }) }, "Show only these"),
      may("user") && h("a", { class: "button", href: href("trace", { topic: filter }) }, "Trace"),
      isBranch && deletion(scope, "Delete retained", filter),
    ),
    recentMessages(scope, filter, signal),
  ];
}
