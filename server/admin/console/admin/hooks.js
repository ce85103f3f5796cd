// A broker's on-publish hook, and hubs with their event handlers.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, time } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action, secrets } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { absent, card, facts, mono, muted, row, table } from "../widgets.js";
import { EVERY_MS, lastError, listCard } from "./resource.js";

/** @import {HookActivity, Operations} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */
/** @typedef {Operations["describeHub"]["result"]} Hub */

/** @param {HookActivity | null} activity */
const lastRequest = (activity) => ({
  "Last request": activity ? time(activity.last_request_on) : "none yet",
  Lag: activity && duration(activity.lag_ms),
  "Last error": lastError(activity),
});

/** @param {Scope} scope */
async function hook(scope) {
  const [broker, status] = await Promise.all([call("describeBroker", scope), call("describeHookStatus", scope)]);
  const url = broker.on_publish?.url;
  const topics = broker.on_publish_topics.length > 0 ? broker.on_publish_topics : ["#"];
  const tools = [
    action(url ? "Edit" : "Set a webhook", "updateBroker", {
      title: "Set the on-publish webhook",
      request: scope,
      command: inNamespace(scope, "broker update", [scope.broker]),
      fields: [
        { name: "on_publish.url", label: "URL", flag: "on-publish-url", current: url, required: true },
        { name: "on_publish_topics", label: "Topics", current: topics, required: true },
        { name: "on_publish_failure", label: "On failure", current: broker.on_publish_failure },
        { name: "on_publish_headers", label: "Headers", flag: "header" },
      ],
    }),
    url &&
      action("Remove", "updateBroker", {
        title: "Remove the on-publish webhook",
        warning: "Messages then reach their subscribers unchecked. The webhook's headers are lost.",
        request: { ...scope, on_publish: null },
        command: inNamespace(scope, "broker update", [scope.broker], { "on-publish-url": "" }),
      }),
  ];
  const settings = facts({
    URL: mono(url),
    Topics: mono(topics.join(" ")),
    "On failure": broker.on_publish_failure,
    Headers: broker.on_publish_headers?.join(", "),
  });
  const about = muted("Your web server sees each message before any subscriber does, and can change or drop it.");
  const content = url
    ? [settings, facts(lastRequest(status.on_publish)), absent(status.absent)]
    : h("p", { class: "empty" }, "None yet.");
  return card(`On-publish webhook of ${scope.broker}`, tools, about, content);
}

/** @param {Visit} visit */
export const hookPage = ({ scope, signal }) => live(signal, EVERY_MS, () => hook(scope));

/** @param {Hub} hub */
const connectionStrings = (hub) =>
  secrets(
    { "Connection string": hub.connection_string, "With the secondary key": hub.secondary_connection_string },
    false,
  );

/** @param {Scope} scope @param {string} name */
async function describeHub(scope, name) {
  const request = { ...scope, hub: name };
  const [hub, refused] = await Promise.all([call("describeHub", request), call("listHubRefusals", request)]);
  /** @param {Hub["handlers"][number]} [old] */
  const setHandler = (old) =>
    action(old ? "Edit" : "New handler", "setHubHandler", {
      title: old ? `Change the handler ${old.name}` : "Add an event handler",
      request: { ...request, handler: old?.name },
      command: inNamespace(scope, "hub handler set", [name], { name: old?.name }),
      fields: [
        ...(old
          ? []
          : [{ name: "handler", label: "Name", flag: "name", hint: "It replaces a handler with the same name." }]),
        { name: "url", label: "URL", initial: old?.url },
        { name: "user_events", initial: old?.user_events ?? ["*"] },
        { name: "system_events", initial: old?.system_events },
      ],
    });
  const handlers = table(hub.handlers, "None yet.", (handler) => ({
    Name: handler.name,
    URL: mono(handler.url),
    Events: [...handler.system_events, ...handler.user_events].join(", "),
    Actions: [
      setHandler(handler),
      action("Remove", "removeHubHandler", {
        title: `Remove the handler ${handler.name}`,
        warning: "It gets no more events, and can no longer refuse clients.",
        request: { ...request, handler: handler.name },
        command: inNamespace(scope, "hub handler remove", [name], { name: handler.name }),
      }),
    ],
  }));
  const refusals = table(refused.refusals, "Nobody was refused lately.", (it) => ({
    Time: time(it.refused_on),
    User: it.user_id,
    Address: mono(it.address),
    Reason: it.reason,
  }));
  return [
    card(`Event handlers of ${name}`, setHandler(), handlers),
    card("Refused connections", [], absent(refused.absent), refusals),
  ];
}

/** @param {Visit} visit */
export function hubsPage({ scope, query, signal }) {
  const chosen = query.get("hub");
  if (chosen)
    return [
      row(h("a", { href: href("hubs") }, "← All hubs")),
      live(signal, EVERY_MS, () => describeHub(scope, chosen)),
    ];
  return listCard(signal, {
    title: `Hubs in ${scope.namespace}`,
    about:
      "A hub serves programs written for Azure Web PubSub. The lag is the time that its last event took at a handler.",
    tools: action("New hub", "createHub", {
      title: "Create a hub",
      request: scope,
      command: inNamespace(scope, "hub create"),
      fields: ["name", "anonymous", "session_expiry"],
      done: connectionStrings,
    }),
    async load(page) {
      const all = await call("listHubs", { ...scope, ...page });
      return Promise.all(
        all.map(async (hub) => ({ ...hub, ...(await call("describeHookStatus", { ...scope, broker: hub.broker })) })),
      );
    },
    cells: ({ name, endpoint, handlers, hub_handlers, anonymous, client_certificates }) => ({
      Name: [h("a", { href: href("hubs", { hub: name }) }, name), h("small", {}, mono(endpoint))],
      Handlers: handlers.length,
      ...lastRequest(hub_handlers),
      Actions: [
        action("Keys", "showHubKeys", {
          title: `Show the keys of ${name}`,
          request: { ...scope, hub: name },
          command: inNamespace(scope, "hub key show", [name]),
          done: connectionStrings,
        }),
        action("Regenerate", "regenerateHubKey", {
          title: `Regenerate a key of ${name}`,
          warning: "Its tokens are refused in all hubs that share it, and their clients are disconnected.",
          request: { ...scope, hub: name },
          command: inNamespace(scope, "hub key regenerate", [name]),
          fields: ["key"],
          done: connectionStrings,
        }),
        action("Edit", "updateHub", {
          title: `Change the hub ${name}`,
          request: { ...scope, hub: name },
          command: inNamespace(scope, "hub update", [name]),
          fields: [
            { name: "anonymous", current: anonymous, flag: (it) => ({ anonymous: String(it) }) },
            {
              name: "client_certificates",
              current: client_certificates,
              flag: (it) => ({ "client-certificates": String(it) }),
            },
          ],
        }),
        action("Delete", "deleteHub", {
          title: `Delete the hub ${name}`,
          warning: "Its clients are disconnected. Its keys and its broker are permanently deleted.",
          request: { ...scope, hub: name },
          command: inNamespace(scope, "hub delete", [name]),
        }),
      ],
    }),
  });
}
