// The clients of a broker, and one of them in detail.

import { backlogLink } from "../admin/backlog.js";
import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, time, whole } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live, refresh } from "../poll.js";
import { href, may } from "../session.js";
import { Pager, absent, badge, card, facts, input, mono, row, table } from "../widgets.js";
import { refusalTable } from "./refusals.js";

/** @import {Client} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const EVERY_MS = 3000;
const OWN_PAGES = Object.entries({ "$queue/": "queues", "$push/": "push", "$link/": "links" });
const NEVER_EXPIRES = 2 ** 32 - 1;

/** @param {Client} client */
const state = ({ state }) => badge(state === "connected" ? "good" : "plain", state === "away" ? "offline" : state);

/**
 * Queues, push subscriptions and links have client IDs too, but pages of their own.
 * @param {string} id
 */
export function clientLink(id) {
  const page = OWN_PAGES.find(([prefix]) => id.startsWith(prefix))?.[1];
  return h("a", { href: page ? href(page) : href("clients", { client: id }) }, id);
}

/** @param {Visit} visit */
function list({ scope, signal }) {
  let pager = new Pager(refresh);
  const prefix = input({ type: "search", placeholder: "Client ID begins with", "aria-label": "Client ID begins with" });
  prefix.oninput = () => {
    pager = new Pager(refresh);
    refresh();
  };
  const rows = live(signal, EVERY_MS, async () => {
    const found = await call("listClients", { ...scope, prefix: prefix.value, after: pager.position, limit: 50 });
    const empty = prefix.value
      ? "No client ID begins with this."
      : "No client is connected, and there is no persistent session.";
    const clients = table(found.clients, empty, (client) => ({
      "Client ID": clientLink(client.client_id),
      State: state(client),
      Since: time(client.since),
      Node: client.node,
      Address: client.address === "0.0.0.0:0" ? "inside the node" : mono(client.address),
      Subscriptions: client.subscription_count,
      Queued: client.queued,
    }));
    return [absent(found.absent), clients, pager.buttons(found.next)];
  });
  const refused = h("a", { href: href("refusals") }, "Missing one? See the refusals");
  return card("Connections and sessions", refused, row(prefix), rows);
}

/** @param {Scope} scope @param {Client} client */
function tools(scope, { client_id: id, state, session_expiry }) {
  return [
    session_expiry > 0 && backlogLink("client", id),
    may("user") && h("a", { class: "button", href: href("trace", { client_id: id }) }, "Trace"),
    state === "connected" &&
      action("Kick", "disconnectClient", {
        title: `Kick ${id}`,
        warning: "The client is disconnected. It can connect again, unless you revoke its credential.",
        request: { ...scope, client: id },
        command: inBroker(scope, "client kick", [id]),
      }),
    state !== "gone" &&
      action("End session", "disconnectClient", {
        title: `End the session of ${id}`,
        warning: "The client is disconnected, and loses its subscriptions and its queued messages.",
        request: { ...scope, client: id, session: "true" },
        command: inBroker(scope, "client kick", [id], { session: true }),
      }),
  ];
}

/** @param {Scope} scope @param {string} id */
async function describe(scope, id) {
  const client = await call("describeClient", { ...scope, client: id });
  const about = facts({
    State: state(client),
    Since: time(client.since),
    Node: client.node,
    Address: client.address,
    Protocol: client.protocol && `MQTT ${client.protocol} (${client.transport})`,
    "Keep-alive": client.keep_alive > 0 && duration(client.keep_alive * 1000),
    "Session expiry":
      client.session_expiry === NEVER_EXPIRES
        ? "never"
        : client.session_expiry > 0 && duration(client.session_expiry * 1000),
    Queued: whole(client.queued),
    Unacknowledged: whole(client.unacknowledged),
    Dropped: client.dropped > 0 && `${whole(client.dropped)}, last at ${time(client.last_dropped_on)}`,
    Credential: client.credential,
  });
  const subscriptions = table(client.subscriptions, "It has no subscriptions.", (it) => ({
    Filter: mono(it.filter),
    QoS: it.qos,
  }));
  const connections = table(client.connects, "No node remembers one.", (it) => ({
    Connected: time(it.connected_on),
    Ended: time(it.ended_on),
    Node: it.node,
    Address: mono(it.address),
    Reason: it.reason,
  }));
  return [
    absent(client.absent),
    card(id, tools(scope, client), about),
    card("Subscriptions", [], subscriptions),
    card("Last connections", [], connections),
  ];
}

/** @param {Visit} visit */
export function clientsPage(visit) {
  const { scope, query, signal } = visit;
  const id = query.get("client");
  if (!id) return list(visit);
  const refusals = live(signal, EVERY_MS, async () =>
    refusalTable(await call("listRefusals", { ...scope, client_id: id })),
  );
  return [
    row(h("a", { href: href("clients") }, "← All clients")),
    live(signal, EVERY_MS, () => describe(scope, id)),
    card("Refusals", [], refusals),
  ];
}
