// What the tests of hubs share. ROOKERY is the program, and ROOKERY_DEV the folder of a cluster with three nodes.
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { promisify } = require("node:util");
const { WebPubSubServiceClient } = require("@azure/web-pubsub");
const mqtt = require("mqtt");
const WebSocket = require("ws");

const dev = JSON.parse(readFileSync(`${process.env.ROOKERY_DEV}/dev.json`));
const node = (id) => dev.nodes.find((it) => it.id === id);
const ALL = ["webpubsub.joinLeaveGroup", "webpubsub.sendToGroup"];
const PLAIN = "json.webpubsub.azure.v1";
const RELIABLE = "json.reliable.webpubsub.azure.v1";
/** Options of the SDK's client. Its timers would keep Node.js running for 40 seconds after `stop`. */
const NO_PINGS = { keepAliveIntervalInMs: 0, keepAliveTimeoutInMs: 0 };

async function rookery(...words) {
  const env = { ROOKERY_ENDPOINT: `http://${node(1).grpc}`, ROOKERY_API_TOKEN_FILE: dev.api_token_file };
  return JSON.parse((await promisify(execFile)(process.env.ROOKERY, [...words, "--output", "json"], { env })).stdout);
}

/** Things that arrive. `next` takes the oldest one, and waits for it if need be. */
class Inbox {
  items = [];
  waiting = [];
  put = (item) => void (this.waiting.length ? this.waiting.shift()(item) : this.items.push(item));
  next = () => (this.items.length ? Promise.resolve(this.items.shift()) : new Promise((done) => this.waiting.push(done)));
  async find(wanted) {
    for (;;) {
      const item = await this.next();
      if (wanted(item)) return item;
    }
  }
}

async function until(condition) {
  while (!(await condition())) await new Promise((done) => setTimeout(done, 50));
}

/** A new hub, and the ways to it at each node. Its clients are closed when the test `t` ends. */
async function hub(t, name, ...flags) {
  const made = await rookery("hub", "create", name, "--namespace", dev.namespace, ...flags);
  const connectionString = (id, text = made.connection_string) => text.replace(node(1).ws, node(id).ws);
  const options = { allowInsecureConnection: true, retryOptions: { maxRetries: 0 } };
  const service = (id, text) => new WebPubSubServiceClient(connectionString(id, text), name, options);
  const url = async (id, claims) => (await service(id).getClientAccessToken({ roles: ALL, ...claims })).url;
  const json = async (id, claims, subprotocol = PLAIN) => greeted(await socket(t, await url(id, claims), subprotocol));
  const device = async (id, claims, settings) => connect(t, await url(id, { clientProtocol: "mqtt", ...claims }), settings);
  return { ...made, connectionString, service, url, json, device };
}

/** A WebSocket. Rejects with the HTTP status if it is refused. */
function socket(t, url, subprotocol, options) {
  const ws = Object.assign(new WebSocket(url, subprotocol ?? [], options), { frames: new Inbox() });
  let ackId = 0;
  ws.on("message", (data, isBinary) => {
    ws.frames.put(isBinary ? data : ws.protocol.startsWith("json.") ? JSON.parse(data) : data.toString());
  });
  ws.closed = new Promise((done) => ws.on("close", (code, reason) => done([code, reason.toString()])));
  ws.say = (frame) => ws.send(JSON.stringify(frame));
  /** Sends a request. Resolves with "ok" or the name of the error. Other frames stay. */
  ws.ask = (frame) => {
    const id = frame.ackId ?? ++ackId;
    const take = (item) => item.type === "ack" && item.ackId === id;
    ws.say({ ackId: id, ...frame });
    return until(() => ws.frames.items.some(take)).then(() => {
      const [ack] = ws.frames.items.splice(ws.frames.items.findIndex(take), 1);
      return ack.success ? "ok" : ack.error.name;
    });
  };
  t.after(() => ws.terminate());
  return new Promise((done, fail) => {
    ws.on("open", () => done(ws)).on("error", fail);
    ws.on("unexpected-response", (_, response) => fail(Object.assign(new Error(), { status: response.statusCode })));
  });
}

async function greeted(ws) {
  ws.hello = await ws.frames.next();
  assert.equal(ws.hello.event, "connected");
  return Object.assign(ws, { id: ws.hello.connectionId });
}

/** An MQTT client. Rejects with the code of a CONNACK that refuses it. */
async function connect(t, url, settings) {
  const client = mqtt.connect(url, { protocolVersion: 5, reconnectPeriod: 0, ...settings });
  client.messages = new Inbox();
  client.on("message", (topic, payload, packet) => client.messages.put({ ...packet, text: payload.toString() }));
  client.dismissed = new Promise((done) => client.on("disconnect", done));
  client.closed = new Promise((done) => client.on("close", done));
  t.after(() => client.end(true));
  [client.connack] = await once(client, "connect");
  return client.on("error", () => {});
}

/** Serves an Express application on loopback until the test ends. Resolves with its URL. */
async function listen(t, app) {
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

module.exports = { ALL, NO_PINGS, PLAIN, RELIABLE, Inbox, connect, dev, greeted, hub, listen, node, rookery, socket, until };
