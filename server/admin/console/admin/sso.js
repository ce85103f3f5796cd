// The OpenID Connect provider, and the roles of its groups.

import { call } from "../api.js";
import { h } from "../dom.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { scopeName } from "../sign_in.js";
import { card, muted, prose, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @import {GroupRole, SsoSettings} from "../operations" */

/** @param {SsoSettings} settings */
function providerCard({ issuer, client_id, groups_claim }) {
  const state = issuer
    ? `People sign in at \`${issuer}\`, for the client \`${client_id}\`. The claim \`${groups_claim}\` lists their groups.`
    : "Single sign-on is off.";
  const help = `\`rookery sso set\` sets the provider. This console's redirect URI is \`${new URL(".", location.href)}\`.`;
  return card("Provider", [], h("p", {}, prose(state)), muted(prose(help)));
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
