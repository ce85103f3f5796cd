// Calls the REST API by the operations of its OpenAPI document, and moves to another node when one fails.

/** @import {Operations} from "./operations" */
/**
 * @typedef {{type?: string | string[], enum?: string[], description?: string, minimum?: number, maximum?: number,
 *   properties?: Record<string, Schema>, required?: string[], anyOf?: Schema[]}} Schema
 * @typedef {{name: string, in: string, required?: boolean, description: string, schema: Schema}} Parameter
 * @typedef {{method: string, path: string, parameters: Parameter[], body?: Schema}} Operation
 * @typedef {{name: string, console: string | null, ws: string | null, wss: string | null}} NodeAddresses
 */

const BASE = "/client/v4";
/** The origin that has served this page, with the path prefix of a proxy. */
export const HOME = new URL("..", location.href).href.slice(0, -1);
const PROBE_MS = 2000;
/** A node waits 3 s for the others during a read, and up to 15 s during a change. */
const READ_MS = 7000;
const CHANGE_MS = 30_000;
export const NO_MAJORITY = 2001;
export const DONE_WITH_WARNING = 2003;
export const INVALID_TOKEN = 10000;

/** The API has answered with an error. */
export class Refusal extends Error {
  /** @param {{code: number, message: string}} error */
  constructor({ code, message }) {
    super(message);
    this.code = code;
  }
}

/** Where requests go, and with which API token. */
export const connection = { origin: HOME, node: "", token: "" };
export const directory = { cluster: "", domain: "", nodes: /** @type {NodeAddresses[]} */ ([]) };
/** @type {Record<string, Operation>} */
export const operations = {};
/** @type {ReturnType<typeof bestNode> | undefined} */
let searching;

/** @param {string} url @param {number} timeout @param {RequestInit} request */
async function exchange(url, timeout, request = {}) {
  const envelope = await (await fetch(url, { ...request, signal: AbortSignal.timeout(timeout) })).json();
  if (!envelope.success) throw new Refusal(envelope.errors[0]);
  return envelope.result;
}

/** Must finish before anything else here is used. */
export async function discover() {
  const reading = fetch(`${HOME}${BASE}/openapi.json`).then((response) => response.json());
  const [found, { paths }] = await Promise.all([exchange("nodes", READ_MS), reading]);
  Object.assign(directory, found);
  connection.node = directory.nodes[0]?.name ?? "";
  for (const [path, methods] of Object.entries(paths)) {
    for (const [method, { operationId, parameters, requestBody }] of Object.entries(methods)) {
      const body = requestBody?.content["application/json"]?.schema;
      operations[operationId] = { method: method.toUpperCase(), path, parameters, body };
    }
  }
}

/**
 * The API token behind the code of a link.
 * @param {string} code @returns {Promise<string>}
 */
export async function redeem(code) {
  return (await exchange("login", READ_MS, { method: "POST", headers: { authorization: `Bearer ${code}` } })).token;
}

/**
 * False for the loopback address of another machine, which would lead to the user's own.
 * @param {string} url
 */
export function isUsable(url) {
  const loopback = /^(127\.[\d.]+|\[::1\]|(.+\.)?localhost)$/;
  return loopback.test(location.hostname) || !loopback.test(new URL(url).hostname);
}

/** The next node that is ready. If none is: the current one if it answers, or else any that does. */
async function bestNode() {
  const all = [HOME, ...directory.nodes.slice(1).flatMap((node) => node.console ?? [])].filter(isUsable);
  const next = all.indexOf(connection.origin) + 1;
  const probes = [...all.slice(next), ...all.slice(0, next)].map((origin) => ({
    origin,
    answer: exchange(`${origin}/console/nodes`, PROBE_MS).catch(() => undefined),
  }));
  let best;
  for (const { origin, answer } of probes) {
    const found = await answer;
    if (found?.cluster !== directory.cluster) continue;
    best = { origin, node: found.nodes[0].name };
    if (found.ready) break;
  }
  return best;
}

/** Sends further requests to the best node. */
export async function moveOn() {
  Object.assign(connection, await (searching ??= bestNode().finally(() => (searching = undefined))));
  dispatchEvent(new Event("moved"));
}

/** @param {Operation} operation @param {Record<string, unknown>} values */
function target({ path, parameters }, values) {
  const filled = path.replace(/\{(\w+)\}/g, (_, name) => {
    const part = encodeURIComponent(String(values[name]));
    // A browser resolves these in any encoding: DELETE of the client ".." would go to its broker.
    if (/^\.{0,2}$/.test(part)) throw new Error(`a browser cannot send the name "${part}": use the command line`);
    return part;
  });
  const pairs = parameters.flatMap(({ name, in: place }) => {
    const given = place === "query" ? [values[name] ?? []].flat().filter((it) => it !== "") : [];
    return given.map((value) => `${name}=${encodeURIComponent(String(value))}`);
  });
  return `${BASE}${filled}${pairs.length > 0 ? "?" : ""}${pairs.join("&")}`;
}

/**
 * A read is repeated at another node. A change is not, because it may have been made.
 * @template {keyof Operations} O
 * @param {O} id
 * @param {Operations[O]["request"]} request The parameters of path and query, and the fields of the body.
 * @param {string} [text] A body that is not made of such fields.
 * @returns {Promise<Operations[O]["result"]>}
 */
export async function call(id, request, text) {
  const { method, body } = operations[id];
  const path = target(operations[id], request);
  const fields = Object.entries(request).filter(([name]) => body?.properties?.[name]);
  const sent = text ?? (body && JSON.stringify(Object.fromEntries(fields)));
  const headers = { authorization: `Bearer ${connection.token}` };
  const isRead = method === "GET" && id !== "issueCredentials";
  // The request that stops a sampler must outlive its page.
  const keepalive = "stop" in request && request.stop;
  for (let attempt = 1; ; attempt++) {
    const { origin } = connection;
    try {
      return await exchange(origin + path, isRead ? READ_MS : CHANGE_MS, { method, headers, body: sent, keepalive });
    } catch (error) {
      if (error instanceof Refusal && (error.code !== NO_MAJORITY || attempt > 1)) throw error;
      if (attempt > 1) throw new Error("this browser reaches no node", { cause: error });
      if (origin === connection.origin) await moveOn();
      if (isRead || error instanceof Refusal) continue;
      throw new Error("the node did not respond: check whether it was done before you try again", { cause: error });
    }
  }
}
