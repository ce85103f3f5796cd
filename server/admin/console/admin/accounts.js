// Accounts.

import { call } from "../api.js";
import { h } from "../dom.js";
import { time } from "../format.js";
import { action } from "../forms/dialog.js";
import { href } from "../session.js";
import { mono } from "../widgets.js";
import { ceilingsCard, ceilingsLink } from "./ceilings.js";
import { listCard } from "./resource.js";

/** @import {Visit} from "../session.js" */

/** @param {Visit} visit */
export function accountsPage({ query, signal }) {
  const account_id = query.get("ceilings");
  if (account_id) return ceilingsCard({ account_id }, signal);
  return listCard(signal, {
    title: "Accounts of this cluster",
    about: "An account holds the namespaces of one tenant.",
    tools: action("New account", "createAccount", {
      title: "Create an account",
      role: "admin",
      request: {},
      command: { verb: "account create" },
      fields: ["name", "max_namespaces"],
    }),
    load: (page) => call("listAccounts", page),
    cells: ({ id, name, max_namespaces, created_on }) => ({
      Name: [
        h("a", { href: href("namespaces", { account: id, namespace: "", broker: "" }) }, name),
        h("small", {}, mono(id)),
      ],
      Created: time(created_on),
      "Max namespaces": max_namespaces,
      Actions: [
        ceilingsLink("accounts", id),
        action("Edit", "updateAccount", {
          title: `Change the account ${name}`,
          role: "admin",
          request: { account_id: id },
          command: { verb: "account update", names: [id] },
          fields: [{ name: "max_namespaces", current: max_namespaces, required: true }],
        }),
        action("Delete", "deleteAccount", {
          title: `Delete the account ${name}`,
          warning: "Its API tokens are deleted with it. It must have no namespaces.",
          role: "admin",
          request: { account_id: id },
          command: { verb: "account delete", names: [id] },
        }),
      ],
    }),
  });
}
