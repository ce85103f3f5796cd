// Credentials, users and API tokens.

import { call } from "../api.js";
import { h } from "../dom.js";
import { Filters, REVERSE } from "../filters.js";
import { time } from "../format.js";
import { inBroker, inNamespace } from "../forms/command.js";
import { action, secrets } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href, me } from "../session.js";
import { badge, card, mono, muted, notice, table } from "../widgets.js";
import { EVERY_MS, durationField, listCard, named, secretField } from "./resource.js";
import { accessRules, rightFields, rightList } from "./rules.js";

/** @import {User} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const PASSWORD = { ...secretField("password", "password-file"), required: true };

/** @param {Scope} scope @param {"token" | "password"} kind */
function issuing(scope, kind) {
  return action(`New ${kind}`, "issueCredentials", {
    title: `Issue a ${kind}`,
    request: { ...scope, type: kind === "token" ? "TOKEN" : "PASSWORD" },
    command: inNamespace(scope, "broker issue", [scope.broker], { type: kind }),
    fields: [
      {
        name: "clientid",
        label: "Client IDs",
        flag: "client-id",
        hint: "Each gets a credential. Empty: one for a new client ID.",
      },
      durationField(
        "expiration",
        "Lifetime",
        "Empty: the broker's lifetime of credentials, which also cuts a longer one.",
      ),
      { name: "publish", hint: "Filters of the topics that it may publish to." },
      { name: "subscribe", hint: "The same for subscriptions. If both are empty, it may use all topics." },
    ],
    done: (issued) =>
      secrets(Object.fromEntries(Object.entries(issued).map(([id, text]) => [`For the client ID ${id}`, text]))),
  });
}

/** @param {Visit} visit */
function passwords({ scope, query, signal }) {
  const filters = new Filters(query, {
    search: { label: "Search", placeholder: "Client ID or credential ID" },
    state: { label: "State", choices: { "": "any", valid: "valid", expired: "expired", revoked: "revoked" } },
    sort: { label: "Sort by", choices: { "": "client ID", issued: "oldest", expires: "next to expire" } },
    reverse: REVERSE,
  });
  const { pager } = filters;
  const list = live(signal, EVERY_MS, async () => {
    const { credentials, next } = await call("listCredentials", {
      ...scope,
      sort: "client_id",
      ...filters.values,
      after: pager.position,
      per_page: 50,
    });
    const rows = table(
      credentials,
      filters.empty("No passwords yet."),
      ({ client_id, jti, issued_on, expires_on, revoked }) => ({
        "Client ID": [client_id, " ", revoked && badge("bad", "revoked")],
        "Credential ID": mono(jti),
        Issued: time(issued_on),
        Expires: time(expires_on) || "never",
        Actions: action("Delete", "deleteCredentials", {
          title: `Delete the password of ${client_id}`,
          warning: "The client is disconnected, and the password never works again.",
          request: { ...scope, jti: [jti] },
          command: inNamespace(scope, "broker delete-credentials", [scope.broker, jti]),
        }),
      }),
    );
    return [rows, pager.buttons(next)];
  });
  return [filters.element, list];
}

/** @param {Visit} visit */
export function credentialsPage(visit) {
  const { scope, signal } = visit;
  const about = muted(
    "A client sends either as its MQTT password. Tokens are signed and not stored, so only passwords are listed.",
  );
  const revocations = listCard(signal, {
    title: "Revocations",
    about: "A revoked credential is refused on every node, until you withdraw the revocation.",
    tools: action("Revoke", "revokeCredentials", {
      title: "Revoke credentials",
      warning: "Their clients are disconnected.",
      request: scope,
      command: inNamespace(scope, "broker revoke", [scope.broker]),
      fields: [{ name: "jti", label: "Credential IDs or client IDs", hint: "", required: true }],
      done: ({ client_ids: ids }) =>
        ids.length > 0 &&
        notice(
          "warn",
          `Revoked as client IDs: ${ids.join(", ")}. Check the spelling, because the broker cannot know which IDs have tokens.`,
        ),
    }),
    load: (page) => call("listRevocations", { ...scope, ...page }),
    cells: ({ jti, client_id, revoked_on }) => ({
      Credential: client_id ? ["all earlier ones of the client ", mono(client_id)] : mono(jti),
      Revoked: time(revoked_on),
      Actions: action("Withdraw", "unrevokeCredentials", {
        title: `Withdraw the revocation of ${client_id ?? jti}`,
        request: { ...scope, jti: [jti] },
        command: inNamespace(scope, "broker unrevoke", [scope.broker, jti]),
      }),
    }),
  });
  return [
    card("Tokens and passwords", [issuing(scope, "token"), issuing(scope, "password")], about, passwords(visit)),
    revocations,
  ];
}

/** @param {Visit} visit */
export function usersPage(visit) {
  const { scope, query, signal } = visit;
  const filters = new Filters(query, {
    search: { label: "Search", placeholder: "Part of a name" },
    algorithm: { label: "Hash algorithm", placeholder: "such as bcrypt, or none" },
    reverse: REVERSE,
  });
  /** @param {User} user */
  function cells({ name, topics, algorithm }) {
    const request = { ...scope, user: name };
    const command = inBroker(scope, "user update", [name]);
    const change = { request, command, about: "The user's connections are closed." };
    return {
      Name: named(name),
      Hash: algorithm ?? "none",
      Topics: rightList(topics) ?? "as the broker allows",
      Actions: [
        h("a", { class: "button", href: href("clients", { user: name }) }, "Clients"),
        action("Password", "updateUser", {
          title: `Change the password of ${name}`,
          ...change,
          fields: [PASSWORD],
        }),
        action("Topics", "updateUser", {
          title: `Change the topics of ${name}`,
          ...change,
          fields: rightFields(topics),
        }),
        topics &&
          action("Clear topics", "updateUser", {
            title: `Clear the topics of ${name}`,
            warning:
              "The user's connections are closed. Then it has the topics that the broker gives its users, by default all.",
            request: { ...request, no_topics: true },
            command: inBroker(scope, "user update", [name], { "no-filters": true }),
          }),
        action("Delete", "deleteUser", {
          title: `Delete the user ${name}`,
          warning: "Its clients are disconnected, and its password is lost.",
          request,
          command: inBroker(scope, "user delete", [name]),
        }),
      ],
    };
  }
  const users = listCard(signal, {
    title: `Users of ${scope.broker}`,
    about: "A user connects with a name and a password, under any client ID.",
    tools: action("New user", "createUser", {
      title: "Create a user",
      request: scope,
      command: inBroker(scope, "user create"),
      fields: ["name", PASSWORD, ...rightFields(null)],
    }),
    load: (page) => call("listUsers", { ...scope, ...filters.values, ...page }),
    cells,
    filters,
  });
  return [users, accessRules(visit)];
}

/** @param {Visit} visit */
export function tokensPage({ signal }) {
  const role = {
    name: "role",
    initial: "viewer",
    hint: "A viewer sees no payloads or secrets. A user changes brokers. An admin may do everything.",
  };
  return listCard(signal, {
    title: "Tokens for people and programs",
    about: "They open this console, the command line, gRPC and REST. MQTT clients need credentials instead.",
    tools: action("New API token", "createToken", {
      title: "Create an API token",
      about: me?.session
        ? "It ends with your session. For a lasting one, run the command with `--data-dir` on a node."
        : "",
      request: {},
      command: { verb: "token create" },
      fields: [
        "name",
        role,
        "account",
        "namespace",
        "broker",
        durationField("expiration", "Lifetime", "Empty: as long as your own token."),
      ],
      done: ({ token }) => secrets({ "API token": token }),
    }),
    load: (page) => call("listTokens", page),
    cells: (token) => ({
      Name: named(token.name, token.id === me?.id && "you are signed in with it"),
      Role: token.role,
      Covers: token.namespace
        ? token.broker
          ? `the broker ${token.namespace}/${token.broker}`
          : `the namespace ${token.namespace}`
        : token.account
          ? `the account ${token.account}`
          : "the cluster",
      "Created by": [token.created_by, h("small", {}, token.session && "session")],
      Expires: time(token.expires_on) || "never",
      "Last used": time(token.last_used_on),
      Actions: action("Revoke", "revokeToken", {
        title: `Revoke the API token ${token.name}`,
        warning: `It never works again.${token.id === me?.id ? " You will be signed out." : ""}`,
        request: { token: token.id },
        command: { verb: "token revoke", names: [token.id] },
        fields: token.session ? [] : ["cascade"],
        done: ({ warning }) => warning && notice("warn", warning),
      }),
    }),
  });
}
