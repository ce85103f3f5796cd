// Topic permissions, and a broker's rules for all users, anonymous clients and certificates.

import { call } from "../api.js";
import { h } from "../dom.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { card, facts, mono, table } from "../widgets.js";
import { EVERY_MS, switchField } from "./resource.js";

/** @import {BrokerAccess, User} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const RIGHTS = /** @type {const} */ (["publish", "subscribe", "deny"]);
const KINDS = /** @type {const} */ ([
  { field: "user_topics", clients: "all users", verb: "access", off: "no-filters", unset: "their own, or else all" },
  {
    field: "anonymous_topics",
    clients: "anonymous clients",
    verb: "anonymous",
    off: "off",
    unset: "none: they cannot connect",
  },
  {
    field: "certificate_topics",
    clients: "certificates",
    verb: "certificates",
    off: "no-filters",
    unset: "not restricted",
  },
]);

/** @param {User["topics"]} topics */
export const rightFields = (topics, field = "topics") =>
  RIGHTS.map((right) => ({ name: `${field}.${right}`, initial: topics?.[right] }));

/** @param {User["topics"]} topics */
export const rightList = (topics) =>
  topics && RIGHTS.map((right) => topics[right].map((filter) => h("div", {}, `${right} `, mono(filter))));

/** @param {Scope} scope @param {BrokerAccess} access @param {typeof KINDS[number]} kind */
function cells(scope, access, { field, clients, verb, off, unset }) {
  const topics = access[field];
  const anyName = {
    name: "anonymous_any_name",
    label: "Any name",
    flag: "any-name",
    initial: access.anonymous_any_name,
  };
  return {
    For: clients,
    Topics: rightList(topics) ?? unset,
    Actions: [
      action("Edit", "updateAccess", {
        title: `Change the topics of ${clients}`,
        about: "Their connections are closed.",
        request: scope,
        command: inNamespace(scope, `broker ${verb}`, [scope.broker]),
        fields: [...rightFields(topics, field), ...(verb === "anonymous" ? [anyName] : [])],
      }),
      topics &&
        action("Clear", "updateAccess", {
          title: `Clear the topics of ${clients}`,
          warning: `Their connections are closed. Then their topics are ${unset}.`,
          request: { ...scope, [`no_${field}`]: true },
          command: inNamespace(scope, `broker ${verb}`, [scope.broker], { [off]: true }),
        }),
    ],
  };
}

/** @param {Visit} visit */
export function accessRules({ scope, signal }) {
  return live(signal, EVERY_MS, async () => {
    const access = await call("describeAccess", scope);
    const edit = action("Edit", "updateAccess", {
      title: "Change the access rules",
      request: scope,
      command: inNamespace(scope, "broker access", [scope.broker]),
      fields: [
        { name: "forbidden", current: access.forbidden },
        switchField("share_sessions", access.share_sessions),
        { name: "password_rounds", current: access.password_rounds },
        switchField("upgrade_hashes", access.upgrade_hashes),
      ],
    });
    const rules = facts({
      "Forbidden topics": access.forbidden,
      "Users share sessions": access.share_sessions ? "yes" : "no",
      "Password rounds": access.password_rounds,
      "Weak hashes are upgraded": access.upgrade_hashes ? "yes" : "no",
    });
    return card(
      "Access rules",
      edit,
      rules,
      table([...KINDS], "", (kind) => cells(scope, access, kind)),
    );
  });
}
