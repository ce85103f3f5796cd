// One broker: its figures, the clients behind them, and its last days.

import { backlogAddress } from "../admin/backlog.js";
import { EVERY_MS, stateBadge } from "../admin/resource.js";
import { call } from "../api.js";
import { clientLink, clientState, queueCells, userLink } from "../clients/list.js";
import { h } from "../dom.js";
import { short } from "../format.js";
import { plot } from "../plot.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { sampler } from "../topics/feed.js";
import { absent, badge, card, sizeCell, table } from "../widgets.js";
import { howToConnect } from "./connect.js";
import { Readings, USAGE_EVERY_MS } from "./figures.js";
import { moveNotice, runningMove } from "./moves.js";
import { incomplete } from "./usage.js";

/** @import {Child} from "../dom.js" */
/** @import {BrokerUsage} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */
/** @typedef {Exclude<keyof BrokerUsage, "account" | "namespace" | "broker" | "day">} Figure */

const ROWS = 5;
const DAYS = 7;
const DAY_MS = 86_400_000;

/** By broker, so that the plots continue when the user returns. @type {Map<string | undefined, Readings<Figure>>} */
const known = new Map();

/** @param {Scope} scope */
async function plots(scope) {
  const [{ brokers, complete }, broker] = await Promise.all([call("readUsage", scope), call("describeBroker", scope)]);
  const move = runningMove(broker);
  const readings = known.get(scope.brokerId) ?? new Readings();
  known.set(scope.brokerId, readings);
  readings.add(brokers[0], complete);
  /** @param {string} title @param {string} href @param {import("../plot.js").Series[]} series */
  const tile = (title, href, series, isBytes = false) =>
    h("div", { class: "card" }, plot(title, series, true, { href, isBytes }));
  /** @param {"messages" | "bytes"} unit */
  const traffic = (unit) => [readings.rates(`received_${unit}`, "in"), readings.rates(`sent_${unit}`, "out")];
  const tiles = [
    tile("Connections", href("clients", { sort: "since" }), [
      readings.gauge("connections", "connected"),
      readings.gauge("sessions", "persistent sessions"),
    ]),
    tile("Messages a second", href("topics"), traffic("messages")),
    tile("Bytes a second", href("topics"), traffic("bytes"), true),
    tile("Queued messages", href("clients", { sort: "queued" }), [readings.gauge("queued_messages")]),
    tile("Queued bytes", href("clients", { sort: "queued_bytes" }), [readings.gauge("queued_bytes")], true),
    tile("Retained bytes", href("topics"), [readings.gauge("retained_bytes")], true),
  ];
  return [move && moveNotice(move), h("div", { class: "tiles wide" }, tiles), incomplete(complete)];
}

/** @param {Scope} scope */
async function largestQueues(scope) {
  const [{ clients }, queues, shared] = await Promise.all([
    call("listClients", { ...scope, sort: "queued_bytes", limit: ROWS }),
    call("listQueues", scope),
    call("listSharedQueues", scope),
  ]);
  const ofClients = clients.map((it) => ({
    bytes: it.queued_bytes,
    cells: { Owner: clientLink(it.client_id), User: userLink(it.user), State: clientState(it), ...queueCells(it) },
  }));
  /** @param {Child} owner @param {Child} state @param {number} messages @param {number} bytes */
  const other = (owner, state, messages, bytes) => ({
    bytes,
    cells: { Owner: owner, User: "", State: state, Queued: messages, Size: sizeCell(bytes) },
  });
  const named = queues.map((it) => other(clientLink(`$queue/${it.name}`), stateBadge(it.state), it.messages, it.bytes));
  const dead = queues.map(({ name, dead_letters, dead_letter_bytes }) => {
    const link = h("a", { href: backlogAddress("dead-letters", name) }, `$queue/${name}`);
    return other(link, badge("warn", "dead letters"), dead_letters, dead_letter_bytes);
  });
  const ofGroups = shared.queues.map(({ name, connected, messages, bytes }) => {
    const link = h("a", { href: backlogAddress("shared", name) }, name);
    return other(link, connected ? badge("good", "connected") : badge("plain", "offline"), messages, bytes);
  });
  const all = [...ofClients, ...named, ...dead, ...ofGroups]
    .filter((it) => it.bytes > 0)
    .sort((a, b) => b.bytes - a.bytes);
  return [table(all.slice(0, ROWS), "No queue has a backlog.", (it) => it.cells), absent(shared.absent)];
}

/** @param {Scope} scope @param {AbortSignal} signal */
function busiestPublishers(scope, signal) {
  const read = sampler(scope, "", signal, () => {});
  return live(signal, USAGE_EVERY_MS, async () => {
    const { clients, seconds } = await read();
    return table(clients.slice(0, ROWS), "Waiting for messages.", (it) => ({
      Client: clientLink(it.name),
      "Messages a second": h("data", { value: it.messages / seconds }, short(it.messages / seconds)),
    }));
  });
}

/** @param {Scope} scope */
async function lastDays(scope) {
  const [from] = new Date(Date.now() - (DAYS - 1) * DAY_MS).toISOString().split("T");
  const days = await call("listUsageDays", { ...scope, from });
  return table(days.reverse(), "No daily totals are stored yet.", (it) => ({
    "Day (UTC)": it.day,
    "Messages in": it.received_messages,
    "Messages out": it.sent_messages,
    "Bytes in": sizeCell(it.received_bytes),
    "Bytes out": sizeCell(it.sent_bytes),
    "Peak connections": it.connections,
    "Peak queued": sizeCell(it.queued_bytes),
    "Peak retained": sizeCell(it.retained_bytes),
  }));
}

/** @param {Visit} visit */
export function overviewPage({ scope, signal }) {
  return [
    live(signal, USAGE_EVERY_MS, () => plots(scope)),
    h(
      "div",
      { class: "columns" },
      card(
        "Largest queues",
        [],
        live(signal, EVERY_MS, () => largestQueues(scope)),
      ),
      card("Busiest publishers", [], busiestPublishers(scope, signal)),
    ),
    howToConnect(scope, signal),
    card(
      "Last days",
      [],
      live(signal, 60_000, () => lastDays(scope)),
    ),
  ];
}
