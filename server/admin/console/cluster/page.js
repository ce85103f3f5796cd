// The health of the cluster, its nodes, and what moves between them.

import { durationField } from "../admin/resource.js";
import { call, connection, moveOn } from "../api.js";
import { moveNotice } from "../brokers/moves.js";
import { queuedBytes } from "../brokers/usage.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { badge, card, facts, mono, muted, notice, table } from "../widgets.js";
import { historyPlots } from "./history.js";
import { nodeMap, stateOf } from "./map.js";
import { resourceCells, watchResources } from "./resources.js";

/** @import {ClusterStatus, Member} from "../operations" */
/** @import {Visit} from "../session.js" */

/** The most clients and groups that this page has seen at each node that is being drained. @type {Map<number, number>} */
let drainSizes = new Map();

/** @param {string} text @param {number | undefined} value Undefined: unknown. @param {number} max */
const progress = (text, value, max) => h("label", { class: "field" }, text, h("progress", { value, max }));

/** @param {ClusterStatus} status */
function drains({ drains }) {
  const before = drainSizes;
  drainSizes = new Map();
  return drains.map(({ node, name, clients, leads, done, obstacle, backlog, backlog_bytes }) => {
    if (done && backlog_bytes === null) return progress(`${name} is down, and keeps any backlog`, undefined, 1);
    if (done) return progress(`${name} is drained`, 1, 1);
    if (clients === null || leads === null) return progress(`Draining ${name}: no report from it`, undefined, 1);
    if (backlog.length > 0) return progress(`Draining ${name}: its ingests have a backlog`, undefined, 1);
    const size = Math.max(before.get(node) ?? 1, clients + leads);
    drainSizes.set(node, size);
    const left = `${count(clients, "client")} and ${count(leads, "Raft group")} left`;
    return progress(`Draining ${name}: ${left}${obstacle && `; ${obstacle}`}`, size - clients - leads, size);
  });
}

/** @param {ClusterStatus} status */
function moves({ groups }) {
  const known = groups.filter((group) => group.voters.length > 0 && group.planned.length > 0);
  const placed = known.filter(({ voters, planned }) => String(voters.toSorted()) === String(planned.toSorted())).length;
  return (
    placed < known.length &&
    progress(`Replicas in place: ${placed} of ${known.length} Raft groups`, placed, known.length)
  );
}

/** @param {ClusterStatus} status @param {Member[]} members */
function health(status, members) {
  const { problems, warnings, bears, backups } = status;
  const serving = members.filter((member) => stateOf(status, member)[0] === "good").length;
  return card(
    "Health",
    problems.length > 0 ? badge("bad", count(problems.length, "problem")) : badge("good", "healthy"),
    facts({
      "Nodes that serve": !status.in_minority && `${serving} of ${members.length}`,
      "Tolerates the loss of": !status.in_minority && bears,
      "Last backup": backups && (backups.age === null ? "none yet" : `${duration(backups.age * 1000)} ago`),
      "As seen by": members.find((member) => member.id === status.node)?.name,
    }),
    problems.map((text) => notice("bad", text)),
    warnings.map((text) => notice("warn", text)),
    status.moves.filter((move) => !move.obstacle).map(moveNotice),
    drains(status),
    moves(status),
    status.in_minority &&
      muted("This is the view of a node without a majority. Nodes that it cannot reach may be serving."),
  );
}

/** @param {Member} member */
function nodeActions({ name, drained }) {
  /** @param {string} verb */
  const change = (verb) => ({
    title: `${verb} ${name}`,
    role: /** @type {const} */ ("admin"),
    request: { node: name },
    command: { verb: `cluster ${verb.toLowerCase()}`, names: [name] },
  });
  const about = "The node sends its clients elsewhere, hands over its Raft groups, and delivers its ingests' backlog.";
  return [
    drained
      ? action("Undrain", "undrainMember", change("Undrain"))
      : action("Drain", "drainMember", { ...change("Drain"), about, fields: ["rate", "until_restart"] }),
    action("Remove", "removeMember", {
      ...change("Remove"),
      warning: "The node leaves the cluster for good, and cannot return with its data.",
      done: ({ warning }) => warning && notice("warn", warning),
    }),
  ];
}

/** @param {ClusterStatus} status */
function settings({ settings }) {
  if (!settings) return undefined;
  const current = settings.replace_after > 0 ? `${settings.replace_after} s` : "unlimited";
  return action("Edit settings", "updateCluster", {
    title: "Change the cluster's settings",
    role: "admin",
    request: {},
    command: { verb: "cluster update" },
    fields: [
      { name: "replicas", current: settings.replicas },
      durationField(
        "replace_after",
        "Replace after",
        `How long a node may be down before its replicas move. Now: ${current}.`,
      ),
      { name: "transient_refusals", current: settings.transient_refusals },
    ],
  });
}

/** @returns {Promise<import("../dom.js").Child>} */
async function overview(mayMove = true) {
  const { origin } = connection;
  const [status, members] = await Promise.all([call("describeCluster", {}), call("listMembers", {})]);
  // A node that is cut off answers, but takes all the others for dead.
  if (!status.ready && mayMove) {
    await moveOn();
    if (connection.origin !== origin) return overview(false);
  }
  const nodes = table(members, "", (member) => ({
    Node: [h("b", {}, member.name), h("small", {}, mono(member.address))],
    State: badge(...stateOf(status, member)),
    ...(members.some((it) => it.region || it.zone) && {
      Region: [member.region, member.zone].filter(Boolean).join(" / "),
    }),
    ...resourceCells(member.name),
    Metadata: status.in_minority ? "unknown" : member.role,
    Replicas: status.groups.filter((group) => group.planned.includes(member.id)).length,
    Version: member.version,
    Actions: nodeActions(member),
  }));
  return [
    h("div", { class: "columns overview" }, health(status, members), card("Round trips", [], nodeMap(status, members))),
    card("Nodes", settings(status), nodes),
  ];
}

/** @param {Visit} visit */
export const clusterPage = ({ signal }) => [
  live(signal, 10_000, historyPlots),
  watchResources(signal),
  live(signal, 2000, overview),
  queuedBytes(signal),
];
