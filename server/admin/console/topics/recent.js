// The messages of a topic since the user has selected it.

import { call } from "../api.js";
import { clientLink, userLink } from "../clients/list.js";
import { h } from "../dom.js";
import { count, decoded, duration, size, time } from "../format.js";
import { live } from "../poll.js";
import { may } from "../session.js";
import { absent, facts, mono, muted, payloadBlock, propertiesOf } from "../widgets.js";
import { SAMPLE_EVERY_MS } from "./feed.js";

/** @import {TappedMessage} from "../operations" */
/** @import {Scope} from "../session.js" */

const MAX_MESSAGES = 20;

/** A broker has few taps, so this tab uses one for all topics. */
let tap = "";

/** @param {TappedMessage & {number: number}} message @param {string} filter */
function article(message, filter) {
  const { client_id, user, qos, retain, bytes, topic, expiry } = message;
  const publisher = h("div", {}, client_id ? clientLink(client_id) : "the broker", user && [" as ", userLink(user)]);
  const about = h(
    "small",
    {},
    `${retain ? "retained · " : ""}QoS ${qos} · ${size(bytes)} · ${time(message.published_on)}`,
  );
  const properties = facts({
    Topic: topic !== filter && mono(topic),
    Expiry: expiry && duration(expiry * 1000),
    ...propertiesOf(message),
  });
  const payload = may("user") && payloadBlock(decoded({ ...message, payload_bytes: bytes }));
  return h(
    "article",
    { class: "stack", "data-key": message.number },
    h("header", {}, publisher, about),
    properties,
    payload,
  );
}

/** @param {Scope} scope @param {string} filter @param {AbortSignal} signal */
export function recentMessages(scope, filter, signal) {
  /** The latest first. @type {(TappedMessage & {number: number})[]} */
  let messages = [];
  let total = 0;
  let hasStarted = false;
  async function render() {
    const found = await call("tapMessages", { ...scope, filter, tap });
    tap = found.tap;
    // The first reply covers the time before this selection.
    if (hasStarted) {
      const numbered = found.messages.map((message) => ({ ...message, number: ++total }));
      messages = [...numbered.reverse(), ...messages].slice(0, MAX_MESSAGES);
      total += found.missed;
    }
    hasStarted = true;
    const shown = total > messages.length ? `${messages.length} of ` : "";
    return [
      h("h3", {}, "Recent messages"),
      absent(found.absent),
      muted(`${shown}${count(total, "message")} since you selected this topic.`),
      h(
        "div",
        { class: "stack inbox recent" },
        messages.map((message) => article(message, filter)),
      ),
    ];
  }
  return live(signal, SAMPLE_EVERY_MS, render, []);
}
