// How a broker authenticates clients, apart from its users and credentials.

import { call } from "../api.js";
import { h } from "../dom.js";
import { time } from "../format.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { card, facts, mono, muted, table } from "../widgets.js";
import { loginCard } from "./logins.js";
import { EVERY_MS, durationField, fileField, named, switchField } from "./resource.js";

/** @import {Broker, BrokerAccess, Key} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

/** @param {Scope} scope @param {Broker} broker @param {BrokerAccess} access */
function certificatesCard(scope, broker, access) {
  const edit = action("Edit", "updateBroker", {
    title: "Change how clients authenticate",
    request: scope,
    command: inNamespace(scope, "broker update", [scope.broker]),
    fields: [
      { name: "auth_type", label: "Type", current: broker.auth_type },
      { name: "client_id_from", label: "Client ID from", current: broker.client_id_from },
      {
        name: "client_ca",
        label: "CA",
        kind: "file",
        hint: "In PEM, or `own` to generate one. Certificates from the previous CA become invalid. Empty: as it is.",
        flag: (it) => ({ "client-ca": String(it).trim() === "own" ? "own" : "FILE" }),
      },
    ],
  });
  const options = action("Options", "updateAccess", {
    title: "Change the options for certificates",
    request: scope,
    command: inNamespace(scope, "broker certificates", [scope.broker]),
    fields: [
      switchField("certificates_as_users", access.certificates_as_users, "as-users"),
      switchField("certificates_version_1", access.certificates_version_1, "version-1"),
      switchField("certificates_from_proxy", access.certificates_from_proxy, "from-proxy"),
    ],
  });
  const settings = facts({
    Type: broker.auth_type,
    "Client ID from": broker.client_id_from,
    CA: broker.client_ca ? "set" : "none",
    "As users": access.certificates_as_users ? "yes" : "no",
    "X.509 version 1": access.certificates_version_1 ? "yes" : "no",
    "From a proxy": access.certificates_from_proxy ? "yes" : "no",
  });
  return card("Client certificates", [edit, options], settings);
}

/** @param {Scope} scope @param {BrokerAccess} access */
function revocationListsCard(scope, { crls }) {
  const add = action("New list", "addCrl", {
    title: "Add a revocation list",
    request: scope,
    command: inNamespace(scope, "broker crl", [scope.broker]),
    fields: [{ name: "url", label: "URL", flag: "add" }, fileField("pem", "PEM", "add")],
  });
  /** @param {string} [url] Without it, all lists. */
  const remove = (url) =>
    action(url ? "Remove" : "Remove all", "removeCrl", {
      title: url ? `Remove the lists from ${url}` : "Remove all revocation lists",
      warning: "The certificates that they revoke are accepted again.",
      request: { ...scope, url },
      command: inNamespace(scope, "broker crl", [scope.broker], { remove: url, clear: !url }),
    });
  const rows = table(crls, "None yet.", (crl) => ({
    Issuer: named(crl.issuer, crl.url),
    "Next update": time(crl.next_update_on),
    Revoked: crl.revoked,
    Actions: crl.url && remove(crl.url),
  }));
  return card("Certificate revocation lists", [add, crls.length > 0 && remove()], rows);
}

/** @param {Scope} scope @param {Key[]} keys */
function keysCard(scope, keys) {
  const rotate = action("Rotate", "rotateKeys", {
    title: "Rotate the signing keys",
    request: scope,
    command: inNamespace(scope, "broker rotate-keys", [scope.broker]),
    fields: [
      durationField(
        "overlap",
        "Overlap",
        "How long the old key still verifies. Empty: the lifetime of credentials, if they have one.",
      ),
      "now",
    ],
  });
  const rows = table(keys, "None.", ({ kid, state, created_on, verifies_until }) => ({
    Key: mono(kid),
    State: [state, verifies_until && h("small", {}, `verifies until ${time(verifies_until)}`)],
    Created: time(created_on),
    Actions:
      state === "retired" &&
      action("Remove", "removeKey", {
        title: `Remove the key ${kid}`,
        warning: "The tokens that it signed are refused, and their clients are disconnected.",
        request: { ...scope, kid },
        command: inNamespace(scope, "broker remove-key", [scope.broker, kid]),
      }),
  }));
  return card("Signing keys", rotate, muted("They sign the tokens that this broker issues."), rows);
}

/** @param {Visit} visit */
export function authenticationPage({ scope, signal }) {
  return live(signal, EVERY_MS, async () => {
    const [login, broker, access] = await Promise.all([
      call("describeLogin", scope),
      call("describeBroker", scope),
      call("describeAccess", scope),
    ]);
    return [
      loginCard(scope, login),
      certificatesCard(scope, broker, access),
      revocationListsCard(scope, access),
      keysCard(scope, broker.keys),
    ];
  });
}
