// Push subscriptions.

import { call } from "../api.js";
import { duration } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { mono, row } from "../widgets.js";
import { backlogLink } from "./backlog.js";
import { URL_FIELD, changesOf } from "./delivery.js";
import { fileField, lastError, listCard, named, secretField, stateBadge, switchField } from "./resource.js";

/** @import {Field} from "../forms/inputs.js" */
/** @import {PushSubscription} from "../operations" */
/** @import {Visit} from "../session.js" */

const SERVER_FIELDS = [
  secretField("password", "password-file"),
  fileField("ca", "CA", "ca"),
  fileField("certificate", "Client certificate", "cert"),
  fileField("key", "Private key", "key"),
  { ...switchField("check", true), hint: "Try the destination first, and change nothing if that fails." },
];

/** @type {Record<string, {label: string, fields: Field[]}>} */
const DESTINATIONS = {
  http: {
    label: "a webhook",
    fields: [
      { ...URL_FIELD, hint: "Gets signed POST requests." },
      { name: "headers", flag: "header" },
      { name: "attempts" },
      { name: "on_outage" },
    ],
  },
  ingest: {
    label: "an ingest",
    fields: [{ ...URL_FIELD, hint: "`ingest:NAME`, for an ingest of this broker." }],
  },
  postgresql: {
    label: "PostgreSQL",
    fields: [
      { ...URL_FIELD, hint: "`postgres://USER@HOST/DATABASE`. Add `?sslmode=disable` for a server without TLS." },
      { name: "table", required: true },
      fileField("view", "View", "view"),
      ...SERVER_FIELDS,
    ],
  },
  kafka: {
    label: "Kafka",
    fields: [
      { ...URL_FIELD, hint: "`kafkas://HOST:PORT,HOST:PORT`, or `kafka://` for servers without TLS." },
      { name: "topic", required: true },
      { name: "sasl_mechanism", label: "SASL mechanism" },
      { name: "user_name", flag: "user" },
      ...SERVER_FIELDS,
    ],
  },
};

/** @type {Field[]} */
const COMMON_FIELDS = [
  { name: "dead_letter_topic" },
  { name: "lanes" },
  { name: "queue_bytes" },
  { name: "when_full" },
];

/** @param {PushSubscription} push @returns {Field[]} */
function fieldsOf(push) {
  /** @type {Record<string, Field["current"]>} The API shows only the names of headers. */
  const stored = { ...push, headers: undefined };
  const fields = [...DESTINATIONS[push.destination].fields, ...COMMON_FIELDS];
  return fields.map((field) => ({ current: stored[field.name], ...field }));
}

/** @param {Visit} visit */
export function pushPage({ scope, signal }) {
  /** @param {PushSubscription} push */
  function cells(push) {
    const change = changesOf(scope, "push", "subscription", push.name);
    const part = push.table ?? push.topic;
    return {
      Name: named(push.name, mono(`${push.filter} → ${push.url}${part ? ` (${part})` : ""}`)),
      State: stateBadge(push.state),
      Backlog: push.backlog,
      Lag: duration(push.lag_ms),
      "Last error": lastError(push),
      Actions: [
        backlogLink("push", push.name),
        push.dead_letters !== 0 &&
          backlogLink("client", push.dead_letter_session ?? "", `Dead letters (${push.dead_letters ?? "unknown"})`),
        push.state === "paused"
          ? action("Resume", "resumePushSubscription", change("Resume"))
          : action("Pause", "pausePushSubscription", change("Pause")),
        action("Edit", "updatePushSubscription", { ...change("Update"), fields: fieldsOf(push) }),
        action("Delete", "deletePushSubscription", {
          ...change("Delete"),
          warning: "The messages that it has not delivered are lost.",
        }),
      ],
    };
  }
  const buttons = Object.values(DESTINATIONS).map(({ label, fields }) =>
    action(`Push to ${label}`, "createPushSubscription", {
      title: `Create a push subscription to ${label}`,
      request: scope,
      command: inBroker(scope, "push create"),
      fields: ["name", "filter", ...fields, ...COMMON_FIELDS],
    }),
  );
  return listCard(signal, {
    title: `Push subscriptions of ${scope.broker}`,
    about: "Each delivers matching messages to its destination, and retries when that fails.",
    tools: row(...buttons),
    load: (page) => call("listPushSubscriptions", { ...scope, ...page }),
    cells,
  });
}
