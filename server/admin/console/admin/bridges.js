// Bridges to other brokers.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { coversNamespace } from "../session.js";
import { mono } from "../widgets.js";
import { backlogLink } from "./backlog.js";
import { URL_FIELD, changesOf } from "./delivery.js";
import { fileField, lastError, listCard, named, secretField, stateBadge, switchField } from "./resource.js";

/** @import {Link, LinkRule, Operations} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

/** @typedef {ReturnType<ReturnType<typeof changesOf>>} Update */

const RULE_FORM = "FILTER [in|out|both [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]";
const LOGIN_FIELDS = [
  { name: "client_id", label: "Client ID", hint: "At the other broker." },
  { name: "user_name", flag: "user" },
  secretField("password", "password-file"),
];

/**
 * A rule as `--rule` takes it.
 * @param {LinkRule} rule
 */
function ruleLine({ filter, direction, qos, local_prefix, remote_prefix }) {
  const words = [filter, direction, String(qos), local_prefix, remote_prefix];
  while (words.at(-1) === "") words.pop();
  return words.map((word) => (/^\S+$/.test(word) ? word : `"${word}"`)).join(" ");
}

/** @param {string} line @returns {LinkRule} */
function parseRule(line) {
  const words = Array.from(line.matchAll(/"([^"]*)"|\S+/g), ([word, quoted]) => quoted ?? word);
  const [filter, direction = "out", qos = "2", local_prefix = "", remote_prefix = ""] = words;
  if (words.length > 5 || words.some((word) => word.startsWith('"')) || !/^[012]$/.test(qos)) {
    throw new Error(`the rule \`${line}\` needs the form \`${RULE_FORM}\``);
  }
  return { filter, direction, qos: Number(qos), local_prefix, remote_prefix };
}

/** @param {Link} link @param {Update} update */
function editRules(link, update) {
  const current = link.rules.map(ruleLine);
  const hint = `One on each line, as \`${RULE_FORM}\`. Put a part in double quotes if it is empty or has spaces.`;
  return action("Rules", "updateLink", {
    ...update,
    title: `Change the rules of ${link.name}`,
    about: "The first rule that matches a message gives it its topic. Queued messages are kept.",
    fields: [{ name: "rules", flag: "rule", hint, current, required: true }],
    async send(request, values) {
      const lines = /** @type {string[]} */ (values.rules);
      const rules = lines.map((line) => link.rules[current.indexOf(line)] ?? parseRule(line));
      return call("updateLink", /** @type {Operations["updateLink"]["request"]} */ ({ ...request, rules }));
    },
  });
}

/** @param {Link} [link] The one that is being changed. */
const serverFields = (link) => [
  fileField("ca", "CA", "ca"),
  fileField("certificate", "Client certificate", "cert"),
  fileField("key", "Private key", "key"),
  { name: "alpn", label: "ALPN", initial: link?.alpn ?? "" },
  { name: "mqtt_version", label: "MQTT version", initial: link?.mqtt_fallback ? "auto" : link?.mqtt_version },
  { name: "no_bridge_bit", initial: link?.no_bridge_bit },
  { name: "further_urls", label: "Further URLs", flag: "further-url", initial: link?.further_urls },
  { name: "round_robin", initial: link?.round_robin },
];

/** @param {Link} link @param {Update} update */
const editServer = (link, update) =>
  action("Destination", "updateLink", {
    ...update,
    title: `Change the destination of ${link.name}`,
    about:
      "This replaces the user name, the password and all certificates, so enter those that the bridge needs again.",
    fields: [{ ...URL_FIELD, flag: "to", initial: link.to }, ...LOGIN_FIELDS, ...serverFields(link)],
  });

/** @param {Link} link @param {Update} update */
const editBroker = (link, update) =>
  action("Destination", "updateLink", {
    ...update,
    title: `Change the destination of ${link.name}`,
    fields: [
      { name: "to_broker", label: "Broker", flag: "to", hint: "`BROKER` or `NAMESPACE/BROKER`.", current: link.to },
    ],
    send(request) {
      const [, to_namespace, to_broker] = request.to_broker?.match(/^(?:(.*)\/)?(.*)$/) ?? [];
      return call("updateLink", { ...request, to_namespace, to_broker });
    },
  });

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
          fields: [
            switchField("copy_retained", link.copy_retained),
            { name: "clean_session", current: link.clean_session },
            { name: "state_topic", current: link.state_topic },
            switchField("state_local_only", link.state_local_only),
          ],
        }),
        editRules(link, change("Update")),
        link.to.includes("://") ? editServer(link, change("Update")) : editBroker(link, change("Update")),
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
        ...serverFields(),
      ],
    }),
    load: (page) => call("listLinks", { ...scope, ...page }),
    cells,
  });
  return [own, coversNamespace() && incomingLinks(scope, signal)];
}
