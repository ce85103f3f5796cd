// The ceilings of an account or a namespace.

import { call } from "../api.js";
import { h } from "../dom.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { coversCluster, href } from "../session.js";
import { card, mono, muted, row, table } from "../widgets.js";
import { readable } from "./limits.js";
import { EVERY_MS } from "./resource.js";

/** @import {Ceiling} from "../operations" */

/** @typedef {{account_id?: string, namespace?: string}} Tenant */

/** @param {"accounts" | "namespaces"} page @param {string} ceilings The ID of the account, or the namespace. */
export const ceilingsLink = (page, ceilings) => h("a", { class: "button", href: href(page, { ceilings }) }, "Ceilings");

/** @param {Tenant} tenant @param {unknown} name @param {unknown} value */
const command = ({ account_id, namespace }, name = "LIMIT", value = "VALUE") => ({
  verb: "ceiling set",
  names: [`${name}=${value}`],
  flags: { account: account_id, namespace },
});

/** @param {Tenant} tenant @param {Ceiling} [old] */
function setting(tenant, old) {
  const limit = {
    name: "limit",
    hint: "A name from the page Limits, such as `queued_bytes`, or `brokers` for their number.",
    required: true,
  };
  const value = {
    name: "value",
    hint: "Sizes and times can have units, such as `64MiB` and `30d`.",
    initial: old?.value,
    required: true,
  };
  return action(old ? "Edit" : "New ceiling", "updateCeilings", {
    title: old ? `Change the ceiling of ${old.name}` : "Set a ceiling",
    about: "It applies to existing brokers at once.",
    role: "admin",
    request: tenant,
    command: ({ limit = old?.name, value }) => command(tenant, limit, value),
    fields: old ? [value] : [limit, value],
    send: (_, { limit = old?.name, value = "" }) =>
      call("updateCeilings", { ...tenant, ceilings: { [String(limit)]: String(value) } }),
  });
}

/** @param {Tenant} tenant @param {AbortSignal} signal */
export function ceilingsCard(tenant, signal) {
  const kind = tenant.namespace ? "namespace" : "account";
  /** @param {Ceiling} ceiling */
  const cells = (ceiling) => ({
    Limit: mono(ceiling.name),
    Ceiling: readable(ceiling.name, String(ceiling.value)),
    "Set for": `the ${ceiling.scope}`,
    Actions: coversCluster() &&
      ceiling.scope === kind && [
        setting(tenant, ceiling),
        action("Remove", "updateCeilings", {
          title: `Remove the ceiling of ${ceiling.name}`,
          warning: "The tenant can then raise this limit.",
          role: "admin",
          request: { ...tenant, ceilings: { [ceiling.name]: "none" } },
          command: command(tenant, ceiling.name, "none"),
        }),
      ],
  });
  return [
    row(h("a", { href: href(`${kind}s`) }, `← All ${kind}s`)),
    card(
      `Ceilings of the ${kind} ${tenant.namespace ?? tenant.account_id}`,
      coversCluster() && setting(tenant),
      muted("A tenant cannot raise a limit above its ceiling. Only an admin of the cluster can change ceilings."),
      live(signal, EVERY_MS, async () => table((await call("listCeilings", tenant)).ceilings, "None yet.", cells)),
    ),
  ];
}
