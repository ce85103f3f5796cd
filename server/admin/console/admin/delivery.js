// Queues, and what their page shares with push subscriptions, bridges and ingests.

import { call } from "../api.js";
import { duration, size } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { mono } from "../widgets.js";
import { backlogLink } from "./backlog.js";
import { durationField, listCard, named, stateBadge, switchField } from "./resource.js";

/** @import {Field} from "../forms/inputs.js" */
/** @import {Queue} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

export const URL_FIELD = { name: "url", label: "URL", required: true };

/**
 * For the verb of a command, gives what all changes of one item have.
 * @param {Scope} scope @param {string} noun In commands. @param {string} parameter In paths. @param {string} name
 */
export function changesOf(scope, noun, parameter, name) {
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
