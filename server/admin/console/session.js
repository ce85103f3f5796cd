// Who is signed in, and which broker they look at. The API token stays in this tab only.

import { call, connection, redeem } from "./api.js";

/** @import {Token} from "./operations" */
/** @typedef {{account: string, namespace: string, broker: string, brokerId?: string}} Scope */
/** @typedef {{scope: Scope, query: URLSearchParams, signal: AbortSignal}} Visit `signal` fires when the user leaves. */

const ROLES = ["viewer", "user", "admin"];

/** @type {Token | undefined} */
export let me;
/** @type {Scope} */
let chosen = { account: "", namespace: "", broker: "" };

/**
 * Only decides what the pages offer. The API checks each request.
 * @param {"viewer" | "user" | "admin"} role
 */
export const may = (role) => ROLES.indexOf(me?.role ?? "") >= ROLES.indexOf(role);
export const coversCluster = () => me?.account === null && me.namespace === null;

/** @param {string} token */
export async function signIn(token) {
  if (!/^[!-~]+$/.test(token)) throw new Error("an API token has no spaces or special characters");
  connection.token = token;
  me = await call("describeOwnToken", {});
  sessionStorage.setItem("token", token);
}

/**
 * Signs in with the code of a link, or else as before the page was reloaded.
 * @param {string | undefined} code
 */
export async function resume(code) {
  const token = code ? await redeem(code) : sessionStorage.getItem("token");
  if (token) await signIn(token);
}

export function signOut() {
  sessionStorage.clear();
  if (connection.origin === location.origin) location.reload();
  else location.replace(`${connection.origin}/console/`);
}

/**
 * The link to a page, for the same broker.
 * @param {string} page @param {Record<string, string>} query
 */
export function href(page, query = {}) {
  const pairs = Object.entries({ ...chosen, ...query }).filter(([, value]) => value);
  return `#/${page}${pairs.length > 0 ? "?" : ""}${new URLSearchParams(pairs)}`;
}

/**
 * Finds the scope that a URL names, and the alternatives. What the URL leaves out is the oldest of its kind. What it
 * names but does not exist stays empty, so that nobody changes another broker by mistake.
 * @param {URLSearchParams} query
 */
export async function chooseScope(query) {
  /** @template {{id: string, name: string, created_on: string}} T @param {keyof Scope} part @param {T[]} all */
  function pick(part, all) {
    if (query.has(part)) return all.find((it) => (part === "account" ? it.id : it.name) === query.get(part));
    return all.toSorted((a, b) => a.created_on.localeCompare(b.created_on)).at(0);
  }
  const accounts = await call("listAccounts", {});
  const account = pick("account", accounts)?.id ?? "";
  const namespaces = account ? await call("listNamespaces", { account }) : [];
  const namespace = pick("namespace", namespaces)?.name ?? "";
  const brokers = namespace ? await call("listBrokers", { account, namespace }) : [];
  const broker = pick("broker", brokers);
  return {
    scope: { account, namespace, broker: broker?.name ?? "", brokerId: broker?.id },
    accounts,
    namespaces,
    brokers,
  };
}

/**
 * Later links lead to this scope.
 * @param {Scope} scope
 */
export function keepScope({ account, namespace, broker }) {
  chosen = { account, namespace, broker };
}
