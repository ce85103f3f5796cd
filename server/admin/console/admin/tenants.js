// Namespaces and brokers.

import { call } from "../api.js";
import { homeCell, moveAction } from "../brokers/moves.js";
import { h } from "../dom.js";
import { duration, time } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { coversNamespace, href, me } from "../session.js";
import { badge, mono } from "../widgets.js";
import { ceilingsCard, ceilingsLink } from "./ceilings.js";
import { durationField, listCard } from "./resource.js";

/** @import {Visit} from "../session.js" */

/** @param {Visit} visit */
export function namespacesPage({ scope: { account }, query, signal }) {
  const namespace = query.get("ceilings");
  if (namespace) return ceilingsCard({ namespace }, signal);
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
    cells: ({ name, description, created_on, former_names }) => ({
      Name: h("a", { href: href("brokers", { namespace: name, broker: "" }) }, name),
      Description: description,
      Created: time(created_on),
      Actions: [
        ceilingsLink("namespaces", name),
        former_names.length > 0 &&
          action("Release a name", "freeNamespaceName", {
            title: `Release a former name of ${name}`,
            warning: "Its host names stop working, and another namespace can take it.",
            role: "admin",
            request: { account, namespace: name },
            command: { verb: "namespace free-name", names: [name] },
            fields: [{ name: "name", choices: former_names }],
          }),
        action("Rename", "renameNamespace", {
          title: `Rename the namespace ${name}`,
          about: "Its former host names keep working.",
          role: "admin",
          request: { account, namespace: name },
          command: { verb: "namespace rename", names: [name] },
          fields: ["name"],
          done: (renamed) => location.assign(href("namespaces", { namespace: renamed.name, broker: "" })),
        }),
        action("Delete", "deleteNamespace", {
          title: `Delete the namespace ${name}`,
          warning: "Its API tokens are deleted with it. It must have no brokers.",
          role: "admin",
          request: { account, namespace: name },
          command: { verb: "namespace delete", names: [name] },
        }),
      ],
    }),
  });
}

/** @param {Visit} visit */
export function brokersPage({ scope, signal }) {
  return listCard(signal, {
    title: `Brokers in ${scope.namespace}`,
    about: "Each broker has its own topics, credentials and limits.",
    tools:
      coversNamespace() &&
      action("New broker", "createBroker", {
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
      const [brokers, hubs] = await Promise.all([
        call("listBrokers", { ...scope, ...page }),
        coversNamespace() ? call("listHubs", scope) : [],
      ]);
      return brokers.map((it) => ({ ...it, broker: it, hub: hubs.find((hub) => hub.broker === it.name) }));
    },
    cells: ({ broker, name, description, endpoint, home, expiration, hub, preset, cut_off }) => ({
      Name: [
        h("a", { href: href("overview", { broker: name }) }, name),
        " ",
        hub && badge("plain", `hub ${hub.name}`),
        h("small", {}, description),
      ],
      Endpoint: mono(endpoint),
      Home: homeCell(broker),
      "Credentials expire": expiration ? `after ${duration(expiration * 1000)}` : "never",
      Actions: [
        action("Edit", "updateBroker", {
          title: `Change the broker ${name}`,
          request: { ...scope, broker: name },
          command: inNamespace(scope, "broker update", [name]),
          fields: [
            { name: "description", current: description },
            durationField("expiration", "Lifetime of credentials", "Empty: as it is."),
            { name: "preset", current: preset, hint: "Another preset replaces all limits." },
            ...(home
              ? [
                  { name: "cut_off", current: cut_off },
                  durationField("cut_off_limit", "Cut-off limit", "With `serve`: for how long. Empty: as it is."),
                ]
              : []),
          ],
        }),
        coversNamespace() && moveAction(scope, broker),
        !hub &&
          coversNamespace() &&
          action("Rename", "updateBroker", {
            title: `Rename the broker ${name}`,
            about: "Its former host name keeps working.",
            request: { ...scope, broker: name },
            command: inNamespace(scope, "broker rename", [name]),
            fields: [{ name: "name", required: true }],
            done: (renamed) => location.assign(href("brokers", { broker: renamed.name })),
          }),
        !hub &&
          coversNamespace() &&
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
