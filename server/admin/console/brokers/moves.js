// Moves of brokers to other homes.

import { h } from "../dom.js";
import { count } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { badge, notice } from "../widgets.js";

/** @import {Broker, BrokerMove} from "../operations" */
/** @import {Scope} from "../session.js" */

/** @param {Broker} broker */
export const runningMove = ({ last_move }) =>
  last_move && !["done", "cancelled"].includes(last_move.phase) ? last_move : undefined;

/** @param {BrokerMove} move */
function progress({ to_home, phase, cancelled_because, sessions, queued_messages, retained_messages, obstacle }) {
  const copied = [
    count(sessions, "session"),
    count(queued_messages, "queued message"),
    count(retained_messages, "retained message"),
  ];
  const parts = [
    `to ${to_home ?? "all nodes"}: ${phase}`,
    phase === "copying" && `${copied.join(", ")} so far`,
    phase === "restoring" && "not served until rookery broker restore has finished",
    cancelled_because,
    obstacle && `delayed: ${obstacle}`,
  ];
  return parts.filter(Boolean).join("; ");
}

/** @param {BrokerMove} move */
export const moveNotice = (move) =>
  notice("warn", `Move of the broker ${[move.namespace, move.broker].filter(Boolean).join("/")} ${progress(move)}`);

/** @param {Broker} broker */
export function homeCell(broker) {
  const move = runningMove(broker);
  const state = move && [" ", badge(move.obstacle ? "warn" : "plain", "moving"), h("small", {}, progress(move))];
  const reason = broker.last_move?.cancelled_because;
  return [broker.home ?? "none", state ?? (reason && h("small", {}, `Its last move stopped, because ${reason}.`))];
}

/** @param {Scope} scope @param {Broker} broker */
export function moveAction(scope, broker) {
  const { name } = broker;
  const request = { ...scope, broker: name };
  const move = runningMove(broker);
  if (!move) {
    return action("Move", "moveBroker", {
      title: `Move the broker ${name}`,
      about: "It is served while its data is copied. Then its clients are disconnected, and resume their sessions.",
      request,
      command: inNamespace(scope, "broker move", [name]),
      fields: [{ name: "home", hint: "The new home region." }, "survive", "cut_off", "no_home"],
    });
  }
  return (
    !move.cancelled_because &&
    !["restoring", "switching", "cleaning"].includes(move.phase) &&
    action("Stop the move", "cancelBrokerMove", {
      title: `Stop the move of the broker ${name}`,
      about: "The broker stays where it is, and the copy is deleted.",
      request,
      command: inNamespace(scope, "broker move", [name], { cancel: true }),
    })
  );
}
