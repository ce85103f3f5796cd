// Event handlers, as the requests are on the wire, and with faults.
const assert = require("node:assert/strict");
const { X509Certificate, createHmac } = require("node:crypto");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { test } = require("node:test");
const express = require("express");
const WebSocket = require("ws");
const { Inbox, RELIABLE, connect, dev, hub, listen, node, rookery, socket } = require("./support.js");

/** A hub whose handler puts each event into an inbox. The test answers user events. */
async function handled(t, name) {
  const [made, events] = [await hub(t, name), new Inbox()];
  const app = express()
    .options("/:hub/validate", (_, response) => response.set("WebHook-Allowed-Origin", "*").end())
    .post("/:hub/:event", express.raw({ type: () => true }), ({ params, headers, body }, response) => {
      events.put({ name: params.event, headers, body: `${body}`, response });
      if (headers["ce-type"].includes(".sys.")) response.json({ subprotocol: headers["ce-userid"] === "custom" ? "mine" : null });
    });
  const url = await listen(t, app);
  const all = ["--user-events", "*", "--system-events", "connect,connected,disconnected"];
  await rookery("hub", "handler", "set", name, "--name", "stranger", "--url", `${url}/a/b/{event}`, "--user-events", "strange");
  await rookery("hub", "handler", "set", name, "--url", `${url}/{hub}/{event}`, ...all);
  const next = async (...names) => {
    const some = [];
    for (const _ of names) some.push(await events.next());
    assert.deepEqual(some.map((it) => it.name), names);
    return some;
  };
  return { ...made, next };
}

test("events are signed, numbered, retried, and sent only to who agrees", async (t) => {
  const made = await handled(t, "events");
  const ws = await socket(t, `${await made.url(2, { userId: "custom" })}&room=1`, ["other", "mine"]);
  const [asked] = await made.next("connect", "connected");
  const { query, subprotocols, claims } = JSON.parse(asked.body);
  assert.deepEqual([ws.protocol, query, subprotocols, claims.sub], ["mine", { room: ["1"] }, ["other", "mine"], ["custom"]]);
  const sign = (text) => `sha256=${createHmac("sha256", text.match(/AccessKey=(.*?);/)[1]).update(asked.headers["ce-connectionid"]).digest("hex")}`;
  assert.equal(asked.headers["ce-signature"], `${sign(made.connection_string)},${sign(made.secondary_connection_string)}`);

  ws.send("one");
  (await made.next("message"))[0].response.status(503).end();
  const [again] = await made.next("message");
  assert.deepEqual([again.body, again.headers["ce-id"], again.headers["ce-subprotocol"]], ["one", "2", "mine"]);
  again.response.type("text").send("answer");
  assert.equal(await ws.frames.next(), "answer");
  ws.send("two");
  (await made.next("message"))[0].response.status(400).end();
  assert.equal((await ws.closed)[0], 1011);
  await made.next("disconnected");

  const browser = await made.json(3);
  await made.next("connect", "connected");
  assert.equal(await browser.ask({ type: "event", event: "strange", data: 1 }), "InternalServerError");

  // For MQTT, the session counts.
  const kept = { clientId: "d", clean: false, properties: { sessionExpiryInterval: 600 } };
  const first = await made.device(1, {}, kept);
  const before = await made.next("connect", "connected");
  await first.endAsync();
  const device = await made.device(2, {}, kept);
  await made.next("connect");
  const acknowledged = device.publishAsync("$webpubsub/server/events/e", "x", { qos: 2, properties: { userProperties: { a: "b", "no name": "c" } } });
  const [event] = await made.next("e");
  assert.deepEqual([event.headers["mqtt-a"], event.headers["ce-sessionid"]], ["b", before[1].headers["ce-sessionid"]]);
  event.response.status(404).set("mqtt-why", "unknown").end();
  const [reply] = await Promise.all([device.messages.next(), acknowledged]);
  assert.deepEqual([reply.topic, reply.qos, { ...reply.properties.userProperties }], ["$webpubsub/server/events/e/failed", 2, { why: "unknown", "azure-status-code": "404" }]);
  await device.endAsync(false, { properties: { sessionExpiryInterval: 0 } });
  const { mqtt } = JSON.parse((await made.next("disconnected"))[0].body);
  assert.deepEqual(mqtt, { initiatedByClient: true, disconnectPacket: { code: 0, userProperties: null } });
});

test("an MQTT client is in its first groups when the handler learns that it has connected", async (t) => {
  const [made, welcomed] = [await hub(t, "welcome"), new Inbox()];
  // So many groups take a while to join. Large lists are joined from their end.
  const groups = Array.from({ length: 1000 }, (_, n) => `g${n}`);
  const send = (text) => made.service(1).group(groups[0]).sendToAll(text, { contentType: "text/plain" });
  const app = express()
    .options("/:event", (_, response) => response.set("WebHook-Allowed-Origin", "*").end())
    .post("/connect", (_, response) => response.json({ groups }))
    .post("/connected", (_, response) => welcomed.put(send("welcome").finally(() => response.end())));
  await rookery("hub", "handler", "set", "welcome", "--url", `${await listen(t, app)}/{event}`, "--system-events", "connect,connected");
  for (let round = 0; round < 5; round++) {
    const device = await made.device(2);
    await welcomed.next();
    await send("later");
    assert.equal((await device.messages.next()).text, "welcome");
    await device.endAsync();
  }
});

test("an MQTT client returns by itself after an outage of the connect handler", async (t) => {
  const made = await hub(t, "outage");
  const connections = new Set();
  const app = express()
    .options("/:event", (_, response) => response.set("WebHook-Allowed-Origin", "*").end())
    .post("/connect", ({ headers }, response) => {
      connections.add(headers["ce-physicalconnectionid"]);
      response.status(connections.size === 1 ? 503 : 204).end();
    });
  await rookery("hub", "handler", "set", "outage", "--url", `${await listen(t, app)}/{event}`, "--system-events", "connect");
  await made.device(2, {}, { reconnectPeriod: 50 });
  assert.equal(connections.size, 2);
});

test("a reliable connection does not move while a request is open", async (t) => {
  const made = await handled(t, "moving");
  const ws = await made.json(1, {}, RELIABLE);
  const query = `awps_connection_id=${ws.id}&awps_reconnection_token=${ws.hello.reconnectionToken}`;
  const back = () => socket(t, `ws://${node(2).ws}/client/hubs/moving?${query}`, RELIABLE);
  const request = { type: "event", event: "e", data: 1, ackId: 1 };
  ws.say(request);
  const [, , open] = await made.next("connect", "connected", "e");
  const refused = await back();
  assert.equal(await Promise.race([refused.closed.then(([code]) => code), refused.frames.next()]), 1013);
  open.response.end();
  assert.equal((await ws.frames.next()).success, true);
  assert.equal(await (await back()).ask(request), "Duplicate");
});

test("the connect handler gets a client's certificate", async (t) => {
  const made = await handled(t, "certified");
  await rookery("hub", "update", "certified", "--anonymous", "true", "--client-certificates", "true");
  // Any certificate will do: to check it is the handler's job.
  const [cert, key] = ["crt", "key"].map((kind) => readFileSync(`${process.env.ROOKERY_DEV}/node-1/pki/node.${kind}`));
  const wsOptions = { cert, key, ca: readFileSync(dev.ca), servername: `certified.${dev.namespace}.rookery.localhost` };
  await connect(t, `wss://${node(2).wss}/clients/mqtt/hubs/certified`, { wsOptions });
  const [shown] = JSON.parse((await made.next("connect"))[0].body).clientCertificates;
  const own = new X509Certificate(cert);
  assert.deepEqual([shown.thumbprint, new X509Certificate(shown.content).raw], [own.fingerprint.replaceAll(":", ""), own.raw]);
  const listed = await rookery("client", "list", "--broker", "certified", "--namespace", dev.namespace);
  assert.equal(listed.clients[0].transport, "wss");
  await rookery("hub", "delete", "certified");
});

test("no message of a client or of the REST API gets around the on-publish hook", async (t) => {
  const made = await hub(t, "hooked");
  const shout = ({ body }, response) =>
    response.json(body.filter((it) => it.payload !== "secret").map((it) => ({ ...it, payload: it.payload.toUpperCase() })));
  const url = await listen(t, express().post("/", express.json(), shout));
  await rookery("broker", "update", "hooked", "--namespace", dev.namespace, "--on-publish-url", url);
  const [ws, service] = [await made.json(2, { groups: ["g"] }), made.service(1)];
  const text = { contentType: "text/plain" };
  assert.equal(await ws.ask({ type: "sendToGroup", group: "g", dataType: "text", data: "secret" }), "Forbidden");
  await assert.rejects(service.sendToAll("secret", text), { statusCode: 403 });
  await service.group("g").sendToAll("a", text);
  await service.group("g").sendToAll("b", { ...text, excludedConnections: ["other"] });
  await service.sendToConnection(ws.id, "c", text);
  for (const data of "ABC") assert.equal((await ws.frames.next()).data, data);
});

/** A hub whose handler puts each system event into an inbox. The test answers `connect`. */
async function gated(t, name) {
  const [made, events] = [await hub(t, name), new Inbox()];
  const app = express()
    .options("/:event", (_, response) => response.set("WebHook-Allowed-Origin", "*").end())
    .post("/:event", ({ params, headers }, response) => {
      events.put({ name: params.event, user: headers["ce-userid"], response });
      if (params.event !== "connect") response.end();
    });
  await rookery("hub", "handler", "set", name, "--url", `${await listen(t, app)}/{event}`, "--system-events", "connect,connected,disconnected");
  /** Sends a CONNECT with Clean Session. Resolves with a function that leaves, and waits for the node's next frame. */
  const begin = async (userId) => {
    const ws = await socket(t, await made.url(1, { clientProtocol: "mqtt", userId }), "mqtt");
    ws.send(Buffer.from("100c00044d5154540402003c0000", "hex"));
    return () => {
      ws.close();
      return once(ws._socket, "data");
    };
  };
  return { ...made, events, begin };
}

test("the connect handler is not asked about clients that left while they waited", async (t) => {
  const [made, held] = [await gated(t, "impatient"), []];
  // These take all of the hub's turns at the node.
  await Promise.all(Array.from({ length: 64 }, () => made.begin("first")));
  while (held.length < 64) held.push(await made.events.next());
  const browser = new WebSocket(await made.url(1, { userId: "gone" })).on("error", () => {});
  const leave = await made.begin("gone");
  browser.terminate();
  await leave();
  await made.begin("last");
  held.pop().response.status(401).end();
  const last = await made.events.next();
  assert.equal(last.user, "last");
  last.response.json({});
  assert.equal((await made.events.next()).name, "connected");
  for (const { response } of held) response.status(401).end();
});

test("a client that leaves while its handler decides is disconnected without being connected", async (t) => {
  const made = await gated(t, "undecided");
  const leave = await made.begin("gone");
  const asked = await made.events.next();
  await leave();
  asked.response.json({});
  assert.equal((await made.events.next()).name, "disconnected");
});
