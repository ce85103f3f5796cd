// The list of a broker's clients, and links to them.

import { call } from "../api.js";
import { h } from "../dom.js";
import { Filters, REVERSE } from "../filters.js";
import { time } from "../format.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { absent, badge, card, mono, sizeCell, table } from "../widgets.js";

/** @import {Client} from "../operations" */
/** @import {Visit} from "../session.js" */

export const EVERY_MS = 3000;
const OWN_PAGES = Object.entries({ "$queue/": "queues", "$push/": "push", "$link/": "links" });
const ORDERS = {
  "": "client ID",
  since: "most recent",
  queued: "queued messages",
  queued_bytes: "queued bytes",
  subscriptions: "subscriptions",
};

/** @param {Client} client */
export const clientState = ({ state }) =>
  badge(state === "connected" ? "good" : "plain", state === "away" ? "offline" : state);

/**
 * Queues, push subscriptions and links have client IDs too, but pages of their own.
 * @param {string} id
 */
export function clientLink(id) {
  const page = OWN_PAGES.find(([prefix]) => id.startsWith(prefix))?.[1];
  return h("a", { href: page ? href(page) : href("clients", { client: id }) }, id);
}

/** @param {string | null} name */
export const userLink = (name) => name && h("a", { href: href("users", { search: name }) }, name);

/** @param {Client} client */
export const queueCells = (client) => ({
  Queued: client.queued + client.unacknowledged,
  Size: sizeCell(client.queued_bytes ?? 0),
});

/** @param {Visit} visit */
export function clientList({ scope, query, signal }) {
  const filters = new Filters(query, {
    search: { label: "Search", placeholder: "Client ID or user" },
    user: { label: "User", placeholder: "Exact name" },
    address: { label: "IP address" },
    state: { label: "State", choices: { "": "any", connected: "connected", away: "offline" } },
    sort: { label: "Sort by", choices: ORDERS },
    reverse: REVERSE,
  });
  const rows = live(signal, EVERY_MS, async () => {
    const found = await call("listClients", { ...scope, ...filters.values, after: filters.pager.position, limit: 50 });
    const empty = filters.empty("No client is connected, and there is no persistent session.");
    const clients = table(found.clients, empty, (client) => ({
      "Client ID": clientLink(client.client_id),
      User: userLink(client.user),
      State: [clientState(client), client.since && h("small", {}, `since ${time(client.since)}`)],
      Node: [client.node, h("small", {}, client.address === "0.0.0.0:0" ? "inside the node" : mono(client.address))],
      Subscriptions: client.subscription_count,
      ...queueCells(client),
    }));
    return [absent(found.absent), clients, filters.pager.buttons(found.next)];
  });
  const refused = h("a", { href: href("refusals") }, "Missing one? See the refusals");
  return card("Connections and sessions", refused, filters.element, rows);
}
