// The messages that wait in a queue, or for a client, a shared subscription, a push subscription or a bridge.

import { call } from "../api.js";
import { h } from "../dom.js";
import { count, decoded, oneLine, size, time } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live, refresh } from "../poll.js";
import { href, may } from "../session.js";
import { Pager, card, facts, mono, muted, payloadBlock, propertiesOf, row, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @import {Child} from "../dom.js" */
/** @import {BacklogMessage, Operations} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */
/** @typedef {Operations["listBacklog"]["request"]["kind"]} Kind */
/** @typedef {Scope & {kind: Kind, name: string}} Backlog */

const PER_PAGE = 50;
const PREVIEW_BYTES = 80;
/** A page shows no more of one payload. */
const SHOWN_BYTES = 65_536;
/** @type {Record<Kind, {page: string, title: string}>} */
const KINDS = {
  queue: { page: "queues", title: "Messages in the queue" },
  "dead-letters": { page: "queues", title: "Dead letters of the queue" },
  client: { page: "clients", title: "Messages for the client" },
  shared: { page: "overview", title: "Messages for the shared subscription" },
  push: { page: "push", title: "Messages for the push subscription" },
  link: { page: "links", title: "Messages for the bridge" },
};

/** @param {Kind} kind @param {string} name @param {string} [message] */
export const backlogAddress = (kind, name, message = "") => href(KINDS[kind].page, { kind, backlog: name, message });

/** @param {Kind} kind @param {string} name @param {string} [text] */
export const backlogLink = (kind, name, text = "Messages") =>
  h("a", { class: "button", href: backlogAddress(kind, name) }, text);

/** @param {Backlog} backlog */
function lossWarning({ kind }) {
  const disconnects = ["queue", "dead-letters", "shared"].includes(kind)
    ? ""
    : " If its reader is connected, it is disconnected, and keeps its session.";
  return `This cannot be undone.${disconnects}`;
}

/** @param {Backlog} backlog @param {string} id */
function removal(backlog, id) {
  return action("Remove", "removeFromBacklog", {
    title: `Remove the message ${id}`,
    warning: lossWarning(backlog),
    request: { ...backlog, ids: [id] },
    command: inBroker(backlog, `backlog remove ${backlog.kind}`, [backlog.name, id]),
  });
}

/** @param {Backlog} backlog @param {BacklogMessage} message */
const isDeadLetter = ({ kind }, message) =>
  kind === "dead-letters" || Boolean(message.user_properties?.some(([name]) => name === "rookery-topic"));

/**
 * @param {Backlog} backlog @param {string} text
 * @param {{ids: string[]} | {end: string}} which Some dead letters, or all before the end of a list.
 */
function retry(backlog, text, which) {
  const ids = "ids" in which ? which.ids : [];
  return action(text, "retryDeadLetters", {
    title: `Retry ${ids.length > 0 ? `the message ${ids[0]}` : "all dead letters"} of ${backlog.name}`,
    about: "A dead letter goes back to its queue, push subscription or bridge, behind the messages that wait there.",
    request: { ...backlog, ...which },
    command: inBroker(backlog, `backlog retry ${backlog.kind}`, [backlog.name, ...ids], { all: ids.length === 0 }),
    async send(request) {
      let part = await call("retryDeadLetters", request);
      let { kept, reason } = part;
      while (part.next) {
        part = await call("retryDeadLetters", { ...request, after: part.next });
        kept += part.kept;
        reason ||= part.reason;
      }
      if (kept > 0) throw new Error(`${count(kept, "message")} left, the first because ${reason}`);
      return part;
    },
  });
}

/** @param {Backlog} backlog @param {BacklogMessage} message */
const actionsFor = (backlog, message) => [
  isDeadLetter(backlog, message) && retry(backlog, "Retry", { ids: [message.id] }),
  removal(backlog, message.id),
];

/** @param {BacklogMessage} message */
const payloadOf = (message) => decoded({ ...message, payload_bytes: message.bytes });

/** @param {Backlog} backlog @param {AbortSignal} signal */
function list(backlog, signal) {
  const { kind, name } = backlog;
  const pager = new Pager(refresh);
  return live(signal, EVERY_MS, async () => {
    const page = { after: pager.position, limit: PER_PAGE, payload_bytes: PREVIEW_BYTES };
    const found = await call("listBacklog", { ...backlog, ...page });
    const purge = action("Purge", "purgeBacklog", {
      title: `Purge ${count(found.total, "message")} of ${name}`,
      warning: lossWarning(backlog),
      request: { ...backlog, end: found.end },
      command: inBroker(backlog, `backlog purge ${kind}`, [name]),
    });
    const messages = table(found.messages, pager.position ? "No more." : "No messages wait.", (message) => ({
      ID: h("a", { href: backlogAddress(kind, name, message.id) }, message.id),
      Topic: message.readable ? mono(message.topic) : "unreadable",
      QoS: message.qos,
      Size: size(message.bytes),
      Queued: time(message.queued_on),
      ...(kind === "queue" && { Deliveries: message.deliveries }),
      Payload: may("user") && mono(oneLine(payloadOf(message))),
      Actions: actionsFor(backlog, message),
    }));
    const hasDeadLetters = found.messages.some((message) => isDeadLetter(backlog, message));
    return card(
      `${KINDS[kind].title} ${name}`,
      found.total > 0 && [hasDeadLetters && retry(backlog, "Retry all", { end: found.end }), purge],
      muted(`${count(found.total, "message")}, ${size(found.total_bytes)}.`),
      messages,
      pager.buttons(found.next),
    );
  });
}

/** @param {Backlog} backlog @param {string} id */
async function details(backlog, id) {
  // The ID is also a position in the list, which can cut the payload.
  const found = await call("listBacklog", { ...backlog, after: id, limit: 1, payload_bytes: SHOWN_BYTES });
  const message = found.messages.find((it) => it.id === id);
  if (!message) return card(`Message ${id}`, [], muted("It was delivered or removed."));
  const about = facts({
    Topic: mono(message.topic),
    QoS: message.qos,
    Size: size(message.bytes),
    Queued: time(message.queued_on),
    Deliveries: message.deliveries,
    Expires: time(message.expires_on),
    ...propertiesOf(message),
  });
  const payload = may("user") ? payloadBlock(payloadOf(message)) : muted("A viewer sees no payloads.");
  return card(`Message ${id}`, actionsFor(backlog, message), about, payload);
}

/**
 * Shows the backlog that the URL names, or else `page`.
 * @param {(visit: Visit) => Child} page @returns {(visit: Visit) => Child}
 */
export const orBacklog = (page) => (visit) => {
  const { scope, query, signal } = visit;
  const kind = /** @type {Kind} */ (query.get("kind"));
  const name = query.get("backlog");
  if (!name || !Object.hasOwn(KINDS, kind)) return page(visit);
  const backlog = { ...scope, kind, name };
  const id = query.get("message");
  if (!id) return [row(h("a", { href: href(KINDS[kind].page) }, "← Back")), list(backlog, signal)];
  const back = row(h("a", { href: backlogAddress(kind, name) }, "← All messages"));
  return [back, live(signal, EVERY_MS, () => details(backlog, id))];
};
