// Namespaces, brokers and their limits.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, size, time, whole } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href, me } from "../session.js";
import { badge, card, mono, muted, prose, table } from "../widgets.js";
import { EVERY_MS, durationField, listCard } from "./resource.js";

/** @import {Visit} from "../session.js" */

/** @param {Visit} visit */
export function namespacesPage({ scope: { account }, signal }) {
  return listCard(signal, {
    title: "Namespaces of this account",
    about: "A namespace holds brokers and hubs, and is part of their host names.",
    tools:
      !me?.namespace &&
      action("New namespace", "createNamespace", {
        title: "Create a namespace",
        role: "admin",
        request: { account },
        command: { verb: "namespace create", flags: { account } },
        fields: ["name", "description"],
      }),
    load: (page) => call("listNamespaces", { account, ...page }),
    cells: ({ name, description, created_on }) => ({
      Name: h("a", { href: href("brokers", { namespace: name, broker: "" }) }, name),
      Description: description,
      Created: time(created_on),
      Actions: action("Delete", "deleteNamespace", {
        title: `Delete the namespace ${name}`,
        warning: "Its API tokens are deleted with it. It must have no brokers.",
        role: "admin",
        request: { account, namespace: name },
        command: { verb: "namespace delete", names: [name] },
      }),
    }),
  });
}

/** @param {Visit} visit */
export function brokersPage({ scope, signal }) {
  return listCard(signal, {
    title: `Brokers in ${scope.namespace}`,
    about: "Each broker has its own topics, credentials and limits.",
    tools: action("New broker", "createBroker", {
      title: "Create a broker",
      request: scope,
      command: inNamespace(scope, "broker create"),
      fields: [
        "name",
        "description",
        durationField("expiration", "Lifetime of credentials", "Empty: they do not expire."),
        "home",
        "survive",
        "cut_off",
      ],
    }),
    async load(page) {
      const [brokers, hubs] = await Promise.all([call("listBrokers", { ...scope, ...page }), call("listHubs", scope)]);
      return brokers.map((it) => ({ ...it, hub: hubs.find((hub) => hub.broker === it.name) }));
    },
    cells: ({ name, description, endpoint, home, expiration, hub }) => ({
      Name: [
        h("a", { href: href("topics", { broker: name }) }, name),
        " ",
        hub && badge("plain", `hub ${hub.name}`),
        h("small", {}, description),
      ],
      Endpoint: mono(endpoint),
      Home: home ?? "none",
      "Credentials expire": expiration ? `after ${duration(expiration * 1000)}` : "never",
      Actions: [
        action("Edit", "updateBroker", {
          title: `Change the broker ${name}`,
          request: { ...scope, broker: name },
          command: inNamespace(scope, "broker update", [name]),
          fields: [
            { name: "description", current: description },
            durationField("expiration", "Lifetime of credentials", "Empty: as it is."),
          ],
        }),
        !hub &&
          action("Delete", "deleteBroker", {
            title: `Delete the broker ${name}`,
            warning:
              "Its clients are disconnected. This permanently deletes its messages, sessions, credentials, users, queues, " +
              "push subscriptions, bridges and ingests.",
            request: { ...scope, broker: name },
            command: inNamespace(scope, "broker delete", [name]),
          }),
      ],
    }),
  });
}

/** @param {string} name @param {string} value */
function readable(name, value) {
  const number = Number(value);
  if (!number) return value;
  if (name.includes("bytes")) return number % 1024 ? `${whole(number)} B` : size(number);
  return /(?<!_per)_s$/.test(name) ? duration(number * 1000) : whole(number);
}

/** @param {Visit} visit */
export function limitsPage({ scope, signal }) {
  const hint = "Sizes and times can have units, such as `64MiB` and `30d`.";
  const rows = live(signal, EVERY_MS, async () => {
    const [broker, limits] = await Promise.all([call("describeBroker", scope), call("listLimits", scope)]);
    const all = table(limits, "", ({ name, value, meaning, choices }) => ({
      Limit: [mono(name), h("small", {}, prose(meaning))],
      Value: [readable(name, value), " ", name in broker.limits && badge("warn", "changed")],
      Actions: action("Edit", "updateBroker", {
        title: `Change ${name}`,
        about: meaning,
        request: scope,
        command: inNamespace(scope, "broker update", [scope.broker]),
        fields: [
          {
            name: `limits.${name}`,
            label: "Value",
            ...(choices.length > 0 ? { choices } : { hint }),
            current: value,
            required: true,
            flag: (it) => ({ set: `${name}=${it}` }),
          },
        ],
      }),
    }));
    return [muted("Those that are not marked come from the preset ", mono(broker.preset), "."), all];
  });
  return card(`Limits of ${scope.broker}`, [], rows);
}
