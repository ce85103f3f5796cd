// Who is signed in, and which broker they look at. The API token stays in this tab only.

import { call, connection, redeem } from "./api.js";

/** @import {GroupRole, Token} from "./operations" */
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
export const coversNamespace = () => me?.broker === null;

/** @param {string} token */
export async function signIn(token) {
  if (!/^[!-~]+$/.test(token)) throw new Error("an API token has no spaces or special characters");
  connection.token = token;
  me = await call("describeOwnToken", {});
  sessionStorage.setItem("token", token);
}

/**
 * Sends the browser to the provider. This tab keeps what finishes the sign-in, so the browser may return to any node.
 * @param {string} scope Chooses one of the person's roles. Empty: the widest.
 */
export async function goToProvider(scope = "") {
  const redirect_uri = new URL(".", location.href).href;
  const { url, state, verifier } = await call("beginSignIn", { redirect_uri });
  const page = scope ? "" : location.hash;
  sessionStorage.setItem("signIn", JSON.stringify({ state, page, request: { verifier, redirect_uri, scope } }));
  location.assign(url);
}

/** @param {URLSearchParams} response The query of the provider's redirect. */
async function returnFromProvider(response) {
  const begun = JSON.parse(sessionStorage.getItem("signIn") ?? "{}");
  sessionStorage.removeItem("signIn");
  history.replaceState(null, "", location.pathname + (begun.page ?? ""));
  // Otherwise a link could sign this browser in as somebody else.
  if (begun.state !== response.get("state")) throw new Error("this tab has not begun that sign-in: try again");
  const code = response.get("code");
  if (!code) {
    throw new Error(`the provider refused the sign-in: ${response.get("error_description") ?? response.get("error")}`);
  }
  const { token, roles } = await call("finishSignIn", { ...begun.request, code });
  sessionStorage.setItem("roles", JSON.stringify(roles));
  await signIn(token);
}

/**
 * The roles of a person who has signed in at the provider in this tab. The session has the first.
 * @returns {GroupRole[]}
 */
export const ownRoles = () => JSON.parse(sessionStorage.getItem("roles") ?? "[]");

/**
 * Signs in with the provider's redirect or the code of a link, or else as before the page was reloaded.
 * @param {string | undefined} code
 */
export async function resume(code) {
  const response = new URLSearchParams(location.search);
  if (response.has("state")) return returnFromProvider(response);
  if (code) sessionStorage.clear();
  const token = code ? await redeem(code) : sessionStorage.getItem("token");
  if (token) await signIn(token);
}

/** Forgets the token, and ends it if it is a session. If the cluster cannot do that now, the session just expires. */
export async function endSession() {
  sessionStorage.clear();
  const isSession = me?.session;
  me = undefined;
  if (isSession) await call("signOut", {}).catch(() => undefined);
}

export async function signOut() {
  await endSession();
  if (location.href.startsWith(`${connection.origin}/`)) location.reload();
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
