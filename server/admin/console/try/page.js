// An MQTT client to try. It needs no API token, and stays connected while the user is on other pages.

import { call, directory, isUsable } from "../api.js";
import { h, update } from "../dom.js";
import { count, payloadOf, reason, time } from "../format.js";
import { live } from "../poll.js";
import { href, may, me } from "../session.js";
import { SAMPLE_EVERY_MS, treeSampler } from "../topics/feed.js";
import {
  VERBATIM,
  badge,
  button,
  card,
  form,
  input,
  labelled,
  mono,
  muted,
  notice,
  payloadBlock,
  row,
  select,
  submit,
} from "../widgets.js";
import { Client, Rejection } from "./client.js";

/** @import {Child} from "../dom.js" */
/** @import {Scope, Visit} from "../session.js" */
/** @import {Login, Message} from "./client.js" */

const MAX_MESSAGES = 50;
const PAYLOAD_BYTES = 16_384;
const CREDENTIAL_S = 3600;
const RECONNECT_MS = 1000;
const REDRAW_MS = 100;
const NO_SUBSCRIBERS = 0x10;

const fields = {
  address: input({ required: true, list: "addresses", pattern: "wss?://.+" }),
  password: input({ type: "password", autocomplete: "new-password" }),
  user: input({ placeholder: "only for a user" }),
  clientId: input({ placeholder: "from the credential" }),
  filter: input({ required: true, value: "hello/#" }),
  topic: input({ required: true, value: "hello/world", pattern: "[^+#]+", title: "A topic has no + or #." }),
  payload: h("textarea", { ...VERBATIM, rows: 3 }, '{"temperature": 21.5}'),
  qos: select(["0", "1", "2"], "1"),
  retain: input({ type: "checkbox" }),
};
const status = h("div", { class: "stack", role: "status" });
const loginPart = h("div");
const subscriptions = h("div", { class: "stack" });
const inbox = h("div", { class: "stack inbox" });
/** @type {Set<string>} */
const filters = new Set();
/** The latest first. @type {(Message & {at: number, bytes: number})[]} */
let messages = [];
let [received, redraw] = [0, 0];
/** @type {Client | undefined} */
let client;
/** The namespace and broker for which the page was last shown. */
let shownFor = "";
/** Fires when the user disconnects. */
let wanted = new AbortController();

/** This page's node comes first, under the name by which the browser has reached it. */
function addresses() {
  const urls = directory.nodes.flatMap(({ ws, wss }, index) => {
    const origin = (location.protocol === "http:" && ws) || wss;
    return origin ? Object.assign(new URL("/mqtt", origin), index === 0 && { hostname: location.hostname }).href : [];
  });
  return urls.filter(isUsable);
}

/** @param {Child} state @param {boolean} isActive Whether it is connected, or tries to reconnect. */
function show(state, isActive) {
  const hadFocus = [loginPart, status].some((part) => part.contains(document.activeElement));
  loginPart.hidden = isActive;
  update(status, state, isActive && row(button("Disconnect", () => disconnect())));
  if (hadFocus) (isActive ? fields.filter : fields.address).focus();
  showSubscriptions();
}

function showSubscriptions() {
  /** @param {string} filter */
  async function unsubscribe(filter) {
    // If the connection is lost, so is the subscription.
    await client?.unsubscribe(filter).catch(() => {});
    filters.delete(filter);
    showSubscriptions();
  }
  update(
    subscriptions,
    [...filters].map((it) =>
      h(
        "header",
        {},
        mono(it),
        button("Unsubscribe", () => unsubscribe(it)),
      ),
    ),
  );
}

function showInbox() {
  redraw = 0;
  const all = messages.map(({ topic, payload, bytes, qos, retain, at }) => {
    const about = h("small", {}, retain && badge("plain", "retained"), ` QoS ${qos} · ${time(at)}`);
    return h("article", {}, h("header", {}, h("b", {}, topic), about), payloadBlock(payloadOf(payload, bytes)));
  });
  const total = received > all.length && muted(`The last ${all.length} of ${count(received, "message")}.`);
  update(
    inbox,
    total,
    all.length > 0 ? all : h("p", { class: "empty" }, "The messages of your subscriptions appear here."),
  );
}

/** @param {Message} message */
function receive({ payload, ...rest }) {
  received++;
  messages.unshift({ ...rest, payload: payload.slice(0, PAYLOAD_BYTES), bytes: payload.length, at: Date.now() });
  messages.splice(MAX_MESSAGES);
  redraw ||= setTimeout(showInbox, REDRAW_MS);
}

/** @param {unknown} [why] */
function disconnect(why) {
  wanted.abort();
  client?.disconnect();
  client = undefined;
  filters.clear();
  const link = me && why instanceof Rejection && h("a", { href: href("refusals") }, "See the refusals");
  show(why !== undefined && notice("bad", `${reason(why)}. `, link), false);
}

/**
 * Whether another node may do better.
 * @param {unknown} why
 */
const isTemporary = (why) => !(why instanceof Rejection) || why.isAboutNode;

/**
 * An address that the user has typed has no alternative.
 * @param {string} address
 */
function nextAddress(address) {
  const all = addresses();
  return all.includes(address) ? all[(all.indexOf(address) + 1) % all.length] : address;
}

/** @param {string} address @param {Login} login @param {AbortSignal} signal */
async function connect(address, login, signal) {
  const fresh = Object.assign(new Client(new WebSocket(address, "mqtt"), login), { onMessage: receive });
  try {
    await fresh.connected;
    for (const filter of filters) await fresh.subscribe(filter, 2);
    signal.throwIfAborted();
  } catch (error) {
    fresh.disconnect();
    throw error;
  }
  client = fresh;
  client.onLost = (why) => reconnect(nextAddress(address), login, signal, why);
  fields.address.value = address;
  show(notice("good", "Connected to ", mono(address), " as ", mono(client.id)), true);
}

/** @param {string} address @param {Login} login @param {AbortSignal} signal @param {unknown} why */
function reconnect(address, login, signal, why) {
  if (signal.aborted) return;
  if (!isTemporary(why)) return disconnect(why);
  client = undefined;
  show(notice("warn", `${reason(why)}. Connecting again; messages until then are missed.`), true);
  const attempt = () =>
    connect(address, login, signal).catch((error) => reconnect(nextAddress(address), login, signal, error));
  setTimeout(() => signal.aborted || attempt(), RECONNECT_MS);
}

/** Tries each node once. */
async function start() {
  disconnect();
  const { signal } = (wanted = new AbortController());
  const login = { clientId: fields.clientId.value, user: fields.user.value, password: fields.password.value };
  // Spaces around a pasted credential are an accident, but a user's password may have some.
  if (!login.user) login.password = login.password.trim();
  const first = fields.address.value.trim();
  for (let address = first, tries = 1; !signal.aborted; tries++) {
    try {
      return await connect(address, login, signal);
    } catch (why) {
      address = nextAddress(address);
      if (!signal.aborted && (!isTemporary(why) || address === first || tries >= directory.nodes.length))
        disconnect(why);
    }
  }
}

/** @param {Scope} scope */
function loginForm(scope) {
  async function startFresh() {
    const issued = await call("issueCredentials", { ...scope, expiration: CREDENTIAL_S, topicAcl: "#" });
    [fields.clientId.value, fields.user.value, fields.password.value] = ["", "", Object.values(issued)[0]];
    await start();
  }
  const quick = form(
    startFresh,
    row(submit("Connect with a new credential")),
    muted("It allows all topics for an hour. Or use your own:"),
  );
  const host = `${scope.broker || "BROKER"}.${scope.namespace || "NAMESPACE"}.${directory.domain}`;
  const hint = `A credential finds its own broker. A user needs the host \`${host}\`, except on the default broker.`;
  const mayIssue = may("user") && scope.broker !== "";
  const own = form(
    start,
    labelled("Address", fields.address, hint),
    h(
      "datalist",
      { id: "addresses" },
      addresses().map((value) => h("option", { value })),
    ),
    labelled("Credential or password", fields.password),
    row(labelled("User name", fields.user), labelled("Client ID", fields.clientId)),
    row(h("button", { class: !mayIssue && "primary" }, "Connect")),
  );
  return h("div", { class: "stack" }, mayIssue && quick, own);
}

function connected() {
  if (!client) throw new Error("connect first");
  return client;
}

async function subscribe() {
  const filter = fields.filter.value;
  await connected().subscribe(filter, 2);
  filters.add(filter);
  showSubscriptions();
}

async function publish() {
  const payload = new TextEncoder().encode(fields.payload.value);
  const code = await connected().publish({
    topic: fields.topic.value,
    payload,
    qos: Number(fields.qos.value),
    retain: fields.retain.checked,
  });
  if (code === undefined) return "Sent. With QoS 0, the broker does not confirm it.";
  return code === NO_SUBSCRIBERS ? "Published, but nobody subscribes to this topic." : "Published.";
}

/** @param {Visit} visit */
export function tryPage({ scope, signal }) {
  const broker = `${scope.namespace}/${scope.broker}`;
  // Otherwise messages would go to another broker than the one that the page names.
  if (shownFor !== broker) {
    disconnect();
    [shownFor, messages, received, fields.password.value, fields.address.value] = [
      broker,
      [],
      0,
      "",
      addresses()[0] ?? "",
    ];
  }
  loginPart.replaceChildren(loginForm(scope));
  showInbox();
  if (scope.broker) {
    // What the user publishes here is in the tree afterwards. The page of the topics reports a sampler's errors.
    const read = treeSampler(scope, "", signal);
    live(signal, SAMPLE_EVERY_MS, async () => void (await read()));
  }
  const clear = button("Clear", () => {
    [messages, received] = [[], 0];
    showInbox();
  });
  const message = [
    row(labelled("Topic", fields.topic), labelled("QoS", fields.qos)),
    labelled("Payload", fields.payload),
    labelled("Retain", fields.retain),
  ];
  const steps = [
    card("1. Connect", [], status, loginPart),
    card(
      "2. Subscribe",
      [],
      form(subscribe, row(labelled("Topic filter", fields.filter), submit("Subscribe"))),
      subscriptions,
    ),
    card(
      "3. Publish",
      me && h("a", { href: href("topics") }, "See it in the tree"),
      form(publish, message, row(submit("Publish"))),
    ),
  ];
  return h("div", { class: "columns even" }, h("div", { class: "stack" }, steps), card("Received", clear, inbox));
}
