// The OpenID Connect provider, and the roles of its groups.

import { call } from "../api.js";
import { h } from "../dom.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { scopeName } from "../sign_in.js";
import { card, muted, prose, table } from "../widgets.js";
import { EVERY_MS, secretField } from "./resource.js";

/** @import {GroupRole, SsoSettings} from "../operations" */

/** @param {SsoSettings} settings */
function providerCard({ issuer, client_id, groups_claim, has_client_secret, oauth_scopes, session_s }) {
  const set = action(issuer ? "Edit" : "Set a provider", "setSsoProvider", {
    title: "Set the provider",
    about: issuer ? "Another issuer, client ID or groups claim signs everybody out." : "",
    request: {},
    command: { verb: "sso set" },
    fields: [
      { name: "issuer", initial: issuer ?? "" },
      { name: "client_id", label: "Client ID", initial: client_id },
      {
        ...secretField("client_secret", "client-secret-file"),
        ...(has_client_secret && { required: true, hint: "Enter it again at each change." }),
      },
      { name: "groups_claim", initial: groups_claim },
      { name: "oauth_scopes", label: "OAuth scopes", initial: oauth_scopes },
      {
        name: "session_s",
        label: "Session (seconds)",
        initial: session_s || "",
        flag: (it) => ({ session: `${it}s` }),
      },
    ],
  });
  const off = action("Disable", "removeSsoProvider", {
    title: "Disable single sign-on",
    warning: "Everybody who has used it is signed out. The roles of groups stay.",
    request: {},
    command: { verb: "sso off" },
  });
  const state = issuer
    ? `People sign in at \`${issuer}\`, for the client \`${client_id}\`. The claim \`${groups_claim}\` lists their groups.`
    : "Single sign-on is off.";
  const help = `This console's redirect URI is \`${new URL(".", location.href)}\`.`;
  return card("Provider", [set, issuer && off], h("p", {}, prose(state)), muted(prose(help)));
}

/** @param {GroupRole[]} roles */
function rolesCard(roles) {
  const grant = action("Grant a role", "grantGroupRole", {
    title: "Grant a role to a group",
    request: {},
    command: { verb: "sso grant" },
    fields: [{ name: "group", flag: "" }, { name: "role", initial: "viewer" }, "scope"],
  });
  const rows = table(roles, "No group has a role, so nobody can sign in.", ({ group, role, scope }) => ({
    Group: h("b", {}, group),
    Role: role,
    Covers: scopeName(scope),
    Actions: action("Revoke", "revokeGroupRole", {
      title: `Revoke the role of ${group} for ${scopeName(scope)}`,
      warning: "Everybody who uses this role is signed out.",
      request: { group, scope },
      command: { verb: "sso revoke", names: [group], flags: { scope } },
    }),
  }));
  return card("Roles of groups", grant, rows);
}

/** @param {import("../session.js").Visit} visit */
export function ssoPage({ signal }) {
  return live(signal, EVERY_MS, async () => {
    const settings = await call("describeSso", {});
    return [providerCard(settings), rolesCard(settings.roles)];
  });
}
