// What takes messages out of a broker: queues, push subscriptions, links and ingests.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, size } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action, secrets } from "../forms/dialog.js";
import { coversNamespace, href, may } from "../session.js";
import { mono, notice, row } from "../widgets.js";
import { backlogLink } from "./backlog.js";
import { durationField, lastError, listCard, named, secretField, stateBadge, switchField } from "./resource.js";

/** @import {Field} from "../forms/inputs.js" */
/** @import {Ingest, Link, Operations, PushSubscription, Queue} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const URL_FIELD = { name: "url", label: "URL", required: true };
const DEAD_LETTERS = {
  name: "dead_letter_topic",
  hint: "For messages that the URL does not take. Empty: they are sent until it does.",
};
const LOGIN_FIELDS = [
  { name: "client_id", label: "Client ID", hint: "At the other broker." },
  { name: "user_name", flag: "user" },
  secretField("password", "password-file"),
];
const HEADERS = { name: "headers", flag: "header" };

/**
 * For the verb of a command, gives what all changes of one item have.
 * @param {Scope} scope @param {string} noun In commands. @param {string} parameter In paths. @param {string} name
 */
function changesOf(scope, noun, parameter, name) {
  /** @param {string} verb */
  return (verb) => ({
    title: `${verb} the ${parameter === "link" ? "bridge" : parameter} ${name}`,
    request: { ...scope, [parameter]: name },
    command: inBroker(scope, `${noun} ${verb.toLowerCase()}`, [name]),
  });
}

/**
 * The fields for what a queue does with failed deliveries, and when it is full.
 * @param {Queue} [queue] The one that is being changed. @returns {Field[]}
 */
const queueOptions = (queue) => [
  { name: "ack_timeout_s", label: "Acknowledgement timeout", flag: "ack-timeout", current: queue?.ack_timeout_s },
  { name: "max_deliveries", current: queue?.max_deliveries },
  switchField("retry_on_error", queue?.retry_on_error),
  { name: "when_full", current: queue?.when_full },
  switchField("replay_only", queue?.replay_only),
];

/** @param {Visit} visit */
export function queuesPage({ scope, signal }) {
  /** @param {Queue} queue */
  function cells(queue) {
    const change = changesOf(scope, "queue", "queue", queue.name);
    return {
      Name: named(queue.name, mono(queue.filter)),
      State: stateBadge(queue.state),
      Messages: queue.messages,
      Lag: queue.lag,
      Retrying: queue.retrying,
      "Dead letters": queue.dead_letters,
      Dropped: queue.dropped,
      Consumers: queue.workers,
      Size: size(queue.bytes),
      Oldest: queue.messages > 0 && duration(queue.oldest_age_ms),
      Actions: [
        backlogLink("queue", queue.name),
        queue.dead_letters > 0 && backlogLink("dead-letters", queue.name, "Dead letters"),
        action("Edit", "updateQueue", {
          ...change("Update"),
          fields: [
            ...(queue.keep_s > 0 ? [{ name: "keep_s", label: "Retention", flag: "keep", current: queue.keep_s }] : []),
            { name: "partition_bytes", current: queue.partition_bytes },
            ...queueOptions(queue),
          ],
        }),
        action("Purge", "purgeQueue", {
          ...change("Purge"),
          warning: "All its messages are lost, also those kept for replays.",
        }),
        action("Delete", "deleteQueue", {
          ...change("Delete"),
          warning: "All its messages are lost, and its consumers are disconnected.",
        }),
      ],
    };
  }
  return listCard(signal, {
    title: `Queues of ${scope.broker}`,
    about:
      "A queue stores matching messages until a consumer acknowledges them. The lag counts those not yet dispatched.",
    tools: action("New queue", "createQueue", {
      title: "Create a queue",
      request: scope,
      command: inBroker(scope, "queue create"),
      fields: [
        "name",
        "filter",
        durationField("keep_s", "Retention", "For replay. Empty: only until a consumer acknowledges them."),
        "partitions",
        ...queueOptions(),
      ],
    }),
    load: (page) => call("listQueues", { ...scope, ...page }),
    cells,
  });
}

/** @param {Visit} visit */
export function pushPage({ scope, signal }) {
  /** @param {PushSubscription} push */
  function cells(push) {
    const change = changesOf(scope, "push", "subscription", push.name);
    return {
      Name: named(push.name, mono(`${push.filter} → ${push.url}`)),
      State: stateBadge(push.state),
      Backlog: push.backlog,
      Lag: duration(push.lag_ms),
      "Last error": lastError(push),
      Actions: [
        backlogLink("push", push.name),
        push.state === "paused"
          ? action("Resume", "resumePushSubscription", change("Resume"))
          : action("Pause", "pausePushSubscription", change("Pause")),
        action("Edit", "updatePushSubscription", {
          ...change("Update"),
          fields: [
            { ...URL_FIELD, current: push.url },
            { ...DEAD_LETTERS, current: push.dead_letter_topic },
            { name: "attempts", current: push.attempts },
            HEADERS,
          ],
        }),
        action("Delete", "deletePushSubscription", {
          ...change("Delete"),
          warning: "The messages that it has not delivered are lost.",
        }),
      ],
    };
  }
  return listCard(signal, {
    title: `Push subscriptions of ${scope.broker}`,
    about: "Each sends matching messages to your web server, and retries when that fails.",
    tools: action("New push subscription", "createPushSubscription", {
      title: "Create a push subscription",
      request: scope,
      command: inBroker(scope, "push create"),
      fields: ["name", "filter", URL_FIELD, DEAD_LETTERS, "attempts", { ...HEADERS, hint: "Each as `Name: value`." }],
    }),
    load: (page) => call("listPushSubscriptions", { ...scope, ...page }),
    cells,
  });
}

/** @param {Link} link @param {string} to */
function route({ rules, local_prefix, filter }, to) {
  const directions = [...new Set(rules.map((rule) => rule.direction))].join();
  const arrow = { out: "→", in: "←" }[directions] ?? "↔";
  return `${rules.length > 1 ? `${rules.length} rules` : local_prefix + filter} ${arrow} ${to}`;
}

/** @param {Scope} scope @param {AbortSignal} signal */
function incomingLinks(scope, signal) {
  return listCard(signal, {
    title: `Bridges to ${scope.broker}`,
    about: "Other brokers of this cluster own these. A bridge from elsewhere is listed among the clients.",
    tools: null,
    load: (page) => call("listLinks", { ...scope, ...page, incoming: true }),
    cells: (link) => ({
      Name: named(link.name, mono(`${link.owner}: ${route(link, scope.broker)}`)),
      State: stateBadge(link.state),
      Backlog: link.backlog,
    }),
  });
}

/** @param {Visit} visit */
export function linksPage({ scope, signal }) {
  /** @param {Link} link */
  function cells(link) {
    const change = changesOf(scope, "link", "link", link.name);
    return {
      Name: named(link.name, mono(route(link, link.to))),
      State: [stateBadge(link.state), ...link.warnings.map((warning) => h("small", {}, warning))],
      Backlog: link.backlog,
      Lag: duration(link.lag_ms),
      "Last error": lastError(link),
      Actions: [
        backlogLink("link", link.name),
        link.dead_letters > 0 && backlogLink("client", link.dead_letter_session, `Dead letters (${link.dead_letters})`),
        link.state === "paused"
          ? action("Resume", "resumeLink", change("Resume"))
          : action("Pause", "pauseLink", change("Pause")),
        action("Edit", "updateLink", {
          ...change("Update"),
          about: "`rookery link update` also changes the rules and certificates.",
          fields: [
            switchField("copy_retained", link.copy_retained),
            { name: "clean_session", current: link.clean_session },
            { name: "state_topic", current: link.state_topic },
            {
              name: "url",
              label: "URL",
              flag: "to",
              hint: "Empty: as it is. A URL replaces all credentials, certificates and connection options.",
            },
            ...LOGIN_FIELDS,
          ],
        }),
        action("Delete", "deleteLink", {
          ...change("Delete"),
          warning: "The messages that it has not forwarded are lost.",
        }),
      ],
    };
  }
  const own = listCard(signal, {
    title: `Bridges of ${scope.broker}`,
    about: "A bridge forwards messages to or from another MQTT broker, and buffers them during a network partition.",
    tools: action("New bridge", "createLink", {
      title: "Create a bridge",
      request: scope,
      command: inBroker(scope, "link create"),
      fields: [
        "name",
        { name: "filter", hint: "The topic filter of its messages.", required: true },
        { ...URL_FIELD, flag: "to" },
        "direction",
        "copy_retained",
        "clean_session",
        ...LOGIN_FIELDS,
      ],
    }),
    load: (page) => call("listLinks", { ...scope, ...page }),
    cells,
  });
  return [own, coversNamespace() && incomingLinks(scope, signal)];
}

/** @param {Visit} visit */
export function ingestsPage({ scope, query, signal }) {
  const chosen = query.get("ingest");
  if (chosen) return [row(h("a", { href: href("ingests") }, "← All ingests")), ingestKeys(scope, chosen, signal)];
  /** @param {Ingest & Operations["describeIngestStatus"]["result"]} ingest */
  function cells(ingest) {
    const change = changesOf(scope, "ingest", "ingest", ingest.name);
    return {
      Name: named(ingest.name, mono(ingest.destination)),
      State: stateBadge(ingest.state ?? "unknown"),
      Backlog: [size(ingest.backlog_bytes ?? 0), h("small", {}, `${size(ingest.delivered_bytes ?? 0)} delivered`)],
      Lag: duration(ingest.lag_ms ?? 0),
      Files: [
        String(ingest.view_files ?? 0),
        ingest.median_file_bytes ? h("small", {}, `median ${size(ingest.median_file_bytes)}`) : null,
        ...(ingest.warnings ?? []).map((warning) => h("small", {}, warning)),
      ],
      "Dead letters": ingest.dead_letters,
      "Last error": lastError({ last_error: ingest.error ?? null }),
      Actions: [
        may("user") && h("a", { class: "button", href: href("ingests", { ingest: ingest.name }) }, "Keys"),
        action("Edit", "updateIngest", {
          ...change("Update"),
          fields: [
            { name: "destination", current: ingest.destination },
            switchField("replicated", ingest.replicated),
            {
              name: "seal_age_ms",
              label: "Seal age (ms)",
              current: ingest.seal_age_ms,
              flag: (ms) => ({ "seal-age": `${ms}ms` }),
            },
            { name: "seal_bytes", label: "Seal size (bytes)", current: ingest.seal_bytes, flag: "seal-size" },
            { name: "s3_endpoint", current: ingest.s3_endpoint },
            { name: "s3_region", current: ingest.s3_region },
            { name: "s3_access_key_id", label: "S3 access key ID", hint: "Empty: as it is." },
            secretField("s3_secret_access_key", "s3-secret-file"),
            "check",
          ],
          done: ({ warnings = [] }) => warnings.length > 0 && warnings.map((warning) => notice("warn", warning)),
        }),
        action("Delete", "deleteIngest", {
          ...change("Delete"),
          warning: "Its keys stop working, and what it has not delivered may be lost.",
        }),
      ],
    };
  }
  return listCard(signal, {
    title: `Ingests of ${scope.broker}`,
    about: "An ingest delivers what devices send to S3 or a directory. `rookery ingest view` turns it into tables.",
    tools: action("New ingest", "createIngest", {
      title: "Create an ingest",
      request: scope,
      command: inBroker(scope, "ingest create"),
      fields: [
        "name",
        {
          name: "destination",
          hint: "`s3://BUCKET/PREFIX`, or the absolute path of a directory in the nodes' `ingest.folder`.",
        },
        "replicated",
        "s3_endpoint",
        "s3_region",
        { name: "s3_access_key_id", label: "S3 access key ID" },
        secretField("s3_secret_access_key", "s3-secret-file"),
        "check",
      ],
      done: ({ api_key, warnings = [] }) => [
        warnings.map((warning) => notice("warn", warning)),
        secrets({ "Its first key": api_key }),
      ],
    }),
    async load(page) {
      const all = await call("listIngests", { ...scope, ...page });
      return Promise.all(
        all.map(async (it) => ({ ...it, ...(await call("describeIngestStatus", { ...scope, ingest: it.name })) })),
      );
    },
    cells,
  });
}

/** @param {Scope} scope @param {string} ingest @param {AbortSignal} signal */
function ingestKeys(scope, ingest, signal) {
  const request = { ...scope, ingest };
  return listCard(signal, {
    title: `Keys of ${ingest}`,
    about: "Devices and programs send to the ingest with one of these.",
    tools: action("New key", "createIngestKey", {
      title: `Create a key for ${ingest}`,
      request,
      command: inBroker(scope, "ingest key create", [ingest]),
      fields: ["label", { name: "scopes", flag: "scope" }],
      done: ({ api_key }) => secrets({ Key: api_key }),
    }),
    load: (page) => call("listIngestKeys", { ...request, ...page }),
    cells: ({ id, label, scopes, revoked }) => ({
      Key: named(label, mono(id)),
      Scopes: revoked ? "revoked" : scopes.join(", "),
      Actions: action("Delete", "deleteIngestKey", {
        title: `Delete the key ${label || id}`,
        warning: "It never works again.",
        request: { ...request, key: id },
        command: inBroker(scope, "ingest key delete", [ingest, id]),
      }),
    }),
  });
}
