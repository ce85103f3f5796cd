// External authentication. The API replaces all its settings at once, so the forms send the unchanged ones too.

import { call } from "../api.js";
import { h } from "../dom.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { card, facts, mono, muted } from "../widgets.js";
import { fileField } from "./resource.js";

/** @import {Login} from "../operations" */
/** @import {Scope} from "../session.js" */

/** @param {Login} login */
const usesTokens = (login) => login.keys_url !== "" || login.keys.length > 0;

/** @param {Login} login */
const issuers = (login) => [login.issuer, ...login.other_issuers].filter(Boolean);

/** @param {Login} login */
const commonFields = (login) => [
  { name: "publish", initial: login.publish },
  { name: "subscribe", initial: login.subscribe },
  { name: "any_client_id", label: "Any client ID", initial: login.any_client_id },
];

/** @param {Scope} scope @param {Login} login */
function byServer(scope, login) {
  const required = login.headers.length > 0;
  const stored = required ? ` Enter ${login.headers.join(", ")} again, or \`none\`.` : "";
  return action(login.url ? "Edit" : "Use HTTP", "setLogin", {
    title: "Set HTTP authentication",
    warning: usesTokens(login) ? "It replaces JWT authentication." : undefined,
    request: scope,
    command: inNamespace(scope, "broker login", [scope.broker]),
    fields: [
      {
        name: "url",
        label: "URL",
        flag: "ask",
        hint: "It is called when a client connects.",
        initial: login.url,
        required: true,
      },
      { name: "headers", flag: "header", hint: `Each as \`Name: value\`.${stored}`, required },
      ...commonFields(login),
    ],
  });
}

/** @param {Scope} scope @param {Login} login */
function byTokens(scope, login) {
  const isOn = usesTokens(login);
  return action(isOn ? "Edit" : "Use JWT", "setLogin", {
    title: "Set JWT authentication",
    warning: login.url ? "It replaces HTTP authentication." : undefined,
    request: scope,
    command: inNamespace(scope, "broker login", [scope.broker]),
    fields: [
      { name: "keys_url", label: "Key set URL", flag: "keys", initial: login.keys_url },
      { ...fileField("keys", "Key set", "keys"), hint: "Without a URL, paste the key set at each change." },
      {
        name: "other_issuers",
        label: "Issuers",
        flag: "issuer",
        hint: "The values that `iss` may have. With a URL, an issuer or the audience is needed.",
        initial: issuers(login),
      },
      { name: "audience", initial: login.audience },
      {
        name: "client_id_claim",
        label: "Client ID claim",
        hint: "Empty: clients choose their IDs.",
        current: "sub",
        initial: isOn ? login.client_id_claim : undefined,
      },
      { name: "topics_claim", initial: login.topics_claim },
      ...commonFields(login),
    ],
    send(request) {
      const [issuer, ...other_issuers] = request.other_issuers ?? [];
      return call("setLogin", { ...request, issuer, other_issuers });
    },
  });
}

/** @param {Scope} scope @param {Login} login */
export function loginCard(scope, login) {
  const isOn = login.url !== "" || usesTokens(login);
  const off = action("Disable", "removeLogin", {
    title: "Disable external authentication",
    warning: "The clients that have used it are disconnected.",
    request: scope,
    command: inNamespace(scope, "broker login", [scope.broker], { off: true }),
  });
  const settings = facts({
    Server: login.url,
    Headers: login.headers.join(", "),
    "Key set": login.keys_url,
    Keys: login.keys.join(", "),
    Issuers: issuers(login).join(", "),
    Audience: login.audience,
    "Client ID claim": login.client_id_claim,
    "Topics claim": login.topics_claim,
    Publish: mono(login.publish.join(" ")),
    Subscribe: mono(login.subscribe.join(" ")),
    "Any client ID": login.any_client_id ? "yes" : "no",
  });
  return card(
    "External authentication",
    [byTokens(scope, login), byServer(scope, login), isOn && off],
    muted("Clients log in with a JWT of your identity provider, or your HTTP server checks their passwords."),
    isOn ? settings : h("p", { class: "empty" }, "It is off."),
  );
}
