// The clients of a broker, and one of them in detail.

import { backlogLink } from "../admin/backlog.js";
import { rightList } from "../admin/rules.js";
import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, size, time, whole } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href, may } from "../session.js";
import { absent, card, facts, mono, muted, row, table } from "../widgets.js";
import { EVERY_MS, clientList, clientState, userLink } from "./list.js";
import { refusalTable } from "./refusals.js";

/** @import {Client} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const NEVER_EXPIRES = 2 ** 32 - 1;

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

/** @param {Client} client */
function permissions({ permissions }) {
  if (!permissions) return muted("They are known only while the client is connected.");
  const { acls, bounds, truncated } = permissions;
  return [
    acls.map((acl, index) => h("div", {}, index > 0 && h("small", {}, "For other topics"), rightList(acl))),
    bounds.map((bound) => h("div", {}, h("small", {}, "Only within"), rightList(bound))),
    muted(truncated ? "Further filters are not shown." : "Everything else is forbidden."),
  ];
}

/** @param {Scope} scope @param {string} id */
async function describe(scope, id) {
  const client = await call("describeClient", { ...scope, client: id });
  const about = facts({
    State: clientState(client),
    User: userLink(client.user),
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
    "Queue size": client.queued_bytes > 0 && size(client.queued_bytes),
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
    User: it.user,
    Reason: it.reason,
  }));
  return [
    absent(client.absent),
    card(id, tools(scope, client), about),
    h(
      "div",
      { class: "columns even" },
      card("Subscriptions", [], subscriptions),
      card("Permissions", [], permissions(client)),
    ),
    card("Last connections", [], connections),
  ];
}

/** @param {Visit} visit */
export function clientsPage(visit) {
  const { scope, query, signal } = visit;
  const id = query.get("client");
  if (!id) return clientList(visit);
  const refusals = live(signal, EVERY_MS, async () =>
    refusalTable(await call("listRefusals", { ...scope, client_id: id })),
  );
  return [
    row(h("a", { href: href("clients") }, "← All clients")),
    live(signal, EVERY_MS, () => describe(scope, id)),
    card("Refusals", [], refusals),
  ];
}
