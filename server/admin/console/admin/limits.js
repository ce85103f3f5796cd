// The limits of a broker, by subject.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, size, whole } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { badge, card, mono, muted, prose, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @import {Operations} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */
/** @typedef {Operations["listLimits"]["result"][number]} Limit */

/** The last group has all limits that no other one names. */
const GROUPS = [
  {
    title: "Connections",
    about: "Who may stay connected, and under which names.",
    names: [
      "connections_per_node",
      "keep_alive_min_s",
      "keep_alive_max_s",
      "client_id_bytes",
      "username_bytes",
      "username_is_client_id",
      "username_replaces_client_id",
    ],
  },
  {
    title: "Messages and topics",
    about: "A client that exceeds one of these is refused or disconnected. The page Refusals shows it.",
    names: ["packet_bytes", "max_qos", "topic_bytes", "topic_slashes", "topic_alias_maximum"],
  },
  {
    title: "Rates and flow control",
    about: "These apply to each client, so that one device cannot flood the broker.",
    names: [
      "publishes_per_s",
      "packets_per_s",
      "bytes_per_s",
      "receive_maximum",
      "strict_receive_maximum",
      "inflight_maximum",
    ],
  },
  {
    title: "Subscriptions",
    about: "A subscription beyond one of these is refused.",
    names: [
      "subscriptions_per_client",
      "subscribers_per_filter",
      "wildcards",
      "subscription_ids",
      "shared_subscriptions",
      "shared_strategy",
    ],
  },
  {
    title: "Persistent sessions",
    about: "A session keeps a client's subscriptions while it is offline. Sessions take memory on the nodes.",
    names: ["sessions", "session_expiry_max_s", "session_filter_bytes"],
  },
  {
    title: "Queued messages",
    about:
      "They wait for offline or slow subscribers, and take disk space. `queue_` limits apply to each queue, and `queued_` limits to all together.",
    names: ["queue_messages", "queue_bytes", "queue_age_s", "queue_full", "queued_messages", "queued_bytes"],
  },
  {
    title: "Retained messages",
    about: "The broker keeps the last one of each topic for new subscribers.",
    names: ["retain", "retained_messages", "retained_bytes"],
  },
  { title: "Other features", about: "Optional parts of MQTT, and events.", names: [] },
];

/** @param {string} name @param {string} value */
export function readable(name, value) {
  const number = Number(value);
  if (!number) return value;
  if (name.includes("bytes")) return number % 1024 ? `${whole(number)} B` : size(number);
  return /(?<!_per)_s$/.test(name) ? duration(number * 1000) : whole(number);
}

/** @param {Scope} scope @param {Limit} limit */
function editing(scope, { name, value, meaning, choices }) {
  const hint = "Sizes and times can have units, such as `64MiB` and `30d`.";
  return action("Edit", "updateBroker", {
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
  });
}

/** @param {Visit} visit */
export function limitsPage({ scope, signal }) {
  return live(signal, EVERY_MS, async () => {
    const [broker, limits, { ceilings }] = await Promise.all([
      call("describeBroker", scope),
      call("listLimits", scope),
      call("listCeilings", { namespace: scope.namespace }),
    ]);
    /** @param {Limit} limit */
    function cells(limit) {
      const { name, value, meaning } = limit;
      const ceiling = ceilings.filter((it) => it.name === name).sort((a, b) => a.value - b.value)[0];
      return {
        Limit: [mono(name), h("small", {}, prose(meaning))],
        Value: [
          readable(name, value),
          " ",
          name in broker.limits && badge("warn", "changed"),
          ceiling && h("small", {}, `ceiling: ${readable(name, String(ceiling.value))}`),
        ],
        Actions: editing(scope, limit),
      };
    }
    const grouped = Map.groupBy(limits, ({ name }) => GROUPS.find((it) => it.names.includes(name)) ?? GROUPS.at(-1));
    const cards = GROUPS.map((group) => {
      const rows = grouped.get(group) ?? [];
      rows.sort((a, b) => group.names.indexOf(a.name) - group.names.indexOf(b.name));
      return card(group.title, [], muted(prose(group.about)), table(rows, "None.", cells));
    });
    return [
      muted("Limits that are not marked come from the preset ", mono(broker.preset), "."),
      h("div", { class: "stack limits" }, cards),
    ];
  });
}
