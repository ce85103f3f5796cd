// MQTT clients, JSON clients and simple ones: what they may do, and what bad input gets.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const http = require("node:http");
const net = require("node:net");
const { test } = require("node:test");
const { WebPubSubClient } = require("@azure/web-pubsub-client");
const { NO_PINGS, RELIABLE, connect, dev, greeted, hub, node, rookery, socket, until } = require("./support.js");

const granted = (client, filters) =>
  client.subscribeAsync(filters, { qos: 1 }).then((all) => all.map((it) => it.qos), (error) => error.packet.granted);

test("MQTT clients have their roles, and all of MQTT", async (t) => {
  const { device, url, json } = await hub(t, "devices");
  const all = await device(1, { userId: "u" });
  await all.publishAsync("a/kept", "old", { qos: 1, retain: true });
  const old = await device(2, {}, { protocolVersion: 4, will: { topic: "a/will", payload: "gone" } });
  assert.deepEqual(await granted(old, ["a/#", "$share/s/b"]), [1, 1]);
  assert.equal((await old.messages.next()).text, "old");
  await all.publishAsync("a/1", "first", { qos: 2, properties: { topicAlias: 1 } });
  await all.publishAsync("", "second", { qos: 1, properties: { topicAlias: 1 } });
  for (const text of ["first", "second"]) assert.deepEqual(await old.messages.next().then((it) => [it.topic, it.text]), ["a/1", text]);
  // More than the broker's Receive Maximum, of which MQTT 3.1.1 knows nothing.
  await Promise.all(Array.from({ length: 600 }, (_, n) => old.publishAsync("c", `${n}`, { qos: 1 + (n % 2) })));

  const some = await device(3, { roles: ["webpubsub.joinLeaveGroup.a/1", "webpubsub.joinLeaveGroups.x*", "webpubsub.sendToGroup.b"], groups: ["a/will"] });
  assert.deepEqual(await granted(some, ["a/1", "a/2", "xy", "x/#", "$share/s/a/1", "$SYS/#"]), [1, 135, 1, 135, 1, 135]);
  await assert.rejects(some.publishAsync("a/1", "no", { qos: 1 }), { code: 135 });
  await assert.rejects(all.publishAsync("$webpubsub/server/messages", "no", { qos: 1 }), { code: 135 });
  const reader = await json(1, { groups: ["b"] });
  await some.publishAsync("b", "yes", { qos: 1, properties: { contentType: "application/json", userProperties: { "$wps-from": "boss" } } });
  const expected = { type: "message", from: "group", group: "b", fromUserId: null, dataType: "binary", data: "eWVz" };
  assert.deepEqual(await reader.frames.next(), expected, "neither JSON nor from that user");
  old.stream.destroy();
  assert.equal((await some.messages.next()).text, "gone");
  some.publish("a/1", "no");
  assert.equal((await some.dismissed).reasonCode, 135);
  await assert.rejects(device(1, { roles: [] }, { will: { topic: "a", payload: "" } }), { code: 135 });
  await assert.rejects(device(1, {}, { clientId: reader.id }), { code: 133 });
  await assert.rejects(device(1, {}, { clientId: "eyJhbGciOiJIUzI1NiJ9.e30" }), { code: 133 }, "ce-signature would complete this token");

  const [base, token] = (await url(2, { clientProtocol: "mqtt" })).split("?access_token=");
  await connect(t, base, { wsOptions: { headers: { Authorization: `Bearer ${token}` } } });
  const expired = await url(2, { clientProtocol: "mqtt", expirationTimeInMinutes: -6 });
  for (const bad of [base, `${base}?access_token=${token.slice(0, -4)}AAAA`, expired, `${base.replace("clients/mqtt", "client")}?access_token=${token}`]) {
    await assert.rejects(socket(t, bad, "mqtt"), { status: 401 });
  }
  const reasons = (await rookery("hub", "refusals", "devices")).map((it) => it.reason).join("\n");
  for (const reason of [/no token/, /not signed/, /expired/, /claim aud/, /its will/]) assert.match(reasons, reason);
});

test("an MQTT session moves with its client, and not to another user", async (t) => {
  const { device, service } = await hub(t, "sessions");
  const kept = { clientId: "d1", clean: false, properties: { sessionExpiryInterval: 600 } };
  const first = await device(1, { userId: "ann", roles: [] }, kept);
  await service(2).group("g").addConnection("d1");
  await first.endAsync();
  assert.ok(await service(3).connectionExists("d1"));
  await service(3).group("g").sendToAll(1);
  await service(3).sendToUser("ann", 2);
  await service(3).group("h").addUser("ann");
  const second = await device(2, { userId: "ann", roles: [] }, kept);
  await service(1).group("h").sendToAll(3);
  assert.ok(second.connack.sessionPresent);
  for (const text of ["1", "2", "3"]) assert.equal((await second.messages.next()).text, text);

  const other = await device(3, { userId: "eve", roles: [] }, kept);
  assert.deepEqual([(await second.dismissed).reasonCode, other.connack.sessionPresent], [0x8e, false]);
  await until(async () => !(await service(1).userExists("ann")));
  await service(1).closeConnection("d1", { reason: "enough" });
  assert.deepEqual(await other.dismissed.then((it) => [it.reasonCode, it.properties.reasonString]), [0x98, "enough"]);
  assert.equal((await device(1, { userId: "eve" }, kept)).connack.sessionPresent, false);
});

test("a session without a user ID gives its rights to nobody", async (t) => {
  const { device, service } = await hub(t, "nameless", "--anonymous");
  const kept = { clientId: "d", clean: false, properties: { sessionExpiryInterval: 600 } };
  await (await device(1, { roles: [], groups: ["private", "open"] }, kept)).endAsync();
  await service(1).grantPermission("d", "sendToGroup");
  for (const group of ["private", "open"]) await service(1).group(group).sendToAll(1);
  await service(1).sendToConnection("d", 2);
  const next = await device(2, { roles: [], groups: ["open"] }, kept);
  for (const topic of ["open", "$webpubsub/server/messages"]) assert.equal((await next.messages.next()).topic, topic);
  await assert.rejects(next.publishAsync("a", "no", { qos: 1 }), { code: 135 });
  assert.equal((await connect(t, `ws://${node(3).ws}/clients/mqtt/hubs/nameless`, kept)).connack.sessionPresent, false);
});

test("only a token lets an HTTP connection stay, and Host has no path", async (t) => {
  const [address, port] = node(1).ws.split(":");
  for (const [path, host, status] of [["/api/health", "h", 200], ["/api/other", "h", 404], ["/api/health", "h:1/api/hubs/a/%3Asend?", 400]]) {
    const [answer] = await once(http.get({ host: address, port, path, headers: { host, connection: "keep-alive" } }), "response");
    assert.deepEqual([answer.resume().statusCode, answer.headers.connection], [status, "close"]);
  }
});

test("a reliable client may send a burst to its own group", async (t) => {
  const ws = await (await hub(t, "burst")).json(1, { groups: ["g"] }, RELIABLE);
  for (let n = 1; n <= 3000; n++) ws.say({ type: "sendToGroup", group: "g", data: n });
  for (let n = 1; n <= 3000; n++) {
    assert.equal((await ws.frames.next()).data, n);
    if (n % 1000 === 0) ws.say({ type: "sequenceAck", sequenceId: n });
  }
});

test("JSON clients and simple clients", async (t) => {
  const { json, url } = await hub(t, "browsers");
  const [a, b] = [await json(1, { userId: "a" }), await json(2, { roles: [] })];
  const simple = await socket(t, await url(3, { groups: ["#c+"] }));
  assert.equal(await a.ask({ type: "joinGroup", group: "#c+", ackId: 70 }), "ok");
  assert.equal(await a.ask({ type: "leaveGroup", group: "#c+", ackId: 70 }), "Duplicate");
  assert.equal(await b.ask({ type: "sendToGroup", group: "#c+", data: 1 }), "Forbidden");
  assert.equal(await b.ask({ type: "event", event: "e", data: 1 }), "InternalServerError");
  await a.ask({ type: "sendToGroup", group: "#c+", dataType: "binary", data: "AAE=", metadata: { k: "v" } });
  const expected = { type: "message", from: "group", group: "#c+", fromUserId: "a", metadata: { k: "v" }, dataType: "binary", data: "AAE=" };
  assert.deepEqual([await a.frames.next(), await simple.frames.next()], [expected, Buffer.from([0, 1])]);
  const sender = await socket(t, `${await url(2)}&webpubsub_mode=sendToGroup&group=%23c%2B`);
  sender.send("bare");
  assert.deepEqual([(await a.frames.next()).data, await simple.frames.next()], ["bare", "bare"]);
  const large = "x".repeat(1000_000);
  await a.ask({ type: "sendToGroup", group: "#c+", dataType: "text", data: large, noEcho: true });
  assert.ok((await simple.frames.next()) === large);
  a.say({ type: "ping" });
  assert.deepEqual(await a.frames.next(), { type: "pong" });

  simple.send("nobody handles this");
  assert.equal((await simple.closed)[0], 1011);
  for (const [frame, code] of [["{", 1007], ['{"type":"invoke"}', 1007], [Buffer.from([255]), 1003], ["x".repeat(2 ** 20 + 1), 1009]]) {
    const ws = await json(3);
    ws.send(frame);
    assert.deepEqual([(await ws.closed)[0], (await ws.frames.next()).event], [code, "disconnected"]);
  }
  const forbidden = await socket(t, `${await url(2, { roles: [] })}&webpubsub_mode=sendToGroup&group=g`);
  forbidden.send("no");
  assert.equal((await forbidden.closed)[0], 1008);
  await assert.rejects(socket(t, `${await url(2)}&webpubsub_mode=sendToGroup`), { status: 400 });
  assert.equal((await fetch((await url(2)).replace("ws:", "http:"))).status, 400);
  await greeted(await socket(t, (await url(2)).replace("/hubs/browsers?", "/?hub=Browsers&"), RELIABLE));
});

test("a reliable connection is recovered at any node", async (t) => {
  const { json, service } = await hub(t, "reliable");
  let ws = await json(1, { userId: "u" }, RELIABLE);
  const { connectionId, reconnectionToken } = ws.hello;
  const back = (id, token = reconnectionToken) =>
    socket(t, `ws://${node(id).ws}/client/hubs/reliable?awps_connection_id=${connectionId}&awps_reconnection_token=${token}`, RELIABLE);
  await ws.ask({ type: "joinGroup", group: "g", ackId: 1 });
  let sent = 0;
  for (const id of [1, 2, 3]) {
    await service(1).group("g").sendToAll(++sent);
    assert.equal((await ws.frames.next()).sequenceId, sent);
    ws.terminate();
    await service(2).sendToUser("u", ++sent);
    ws = await greeted(await back(id));
    for (const n of [sent - 1, sent]) assert.deepEqual(await ws.frames.next().then((it) => [it.sequenceId, it.data]), [n, n]);
    ws.say({ type: "sequenceAck", sequenceId: sent });
    assert.equal(await ws.ask({ type: "leaveGroup", group: "g", ackId: 1 }), "Duplicate");
  }
  assert.equal((await (await back(2, "AAAA")).closed)[0], 1008);

  const sender = await json(1);
  for (let n = 0; n < 1100; n++) sender.say({ type: "sendToGroup", group: "g", data: n });
  assert.equal((await ws.closed)[0], 1008, "it acknowledges nothing");
  assert.deepEqual(ws.frames.items.slice(0, -1).map((it) => it.data), [...Array(1000).keys()]);
  assert.equal((await (await back(1)).closed)[0], 1008);
});

test("the SDK loses no message and gets none twice while its connection breaks", async (t) => {
  const { json, url } = await hub(t, "balanced");
  // A load balancer that takes the nodes in turns.
  let [turns, sockets] = [0, []];
  const balancer = net.createServer((near) => {
    const far = net.connect(...node((turns++ % 3) + 1).ws.split(":").reverse());
    sockets = [near, far];
    for (const socket of sockets) socket.on("error", () => {});
    near.pipe(far).pipe(near);
  });
  await once(balancer.listen(0, "127.0.0.1"), "listening");
  const client = new WebPubSubClient((await url(1, { groups: ["g"] })).replace(node(1).ws, `127.0.0.1:${balancer.address().port}`), NO_PINGS);
  t.after(() => (client.stop(), balancer.close()));
  const [got, sender] = [[], await json(2)];
  client.on("group-message", ({ message }) => got.push(message.data));
  await client.start();
  for (let n = 0; n < 600; n++) {
    sender.say({ type: "sendToGroup", group: "g", data: n });
    if (n % 150 === 75) {
      await until(() => got.length > n - 70);
      for (const socket of sockets) socket.destroy();
    }
    await new Promise(setImmediate);
  }
  await until(() => got.at(-1) === 599);
  assert.deepEqual([got, turns > 3], [[...Array(600).keys()], true]);
});

test("hubs are managed, and their keys admit only to them", async (t) => {
  const made = await hub(t, "keys", "--anonymous");
  const [primary, anonymous] = [await made.json(2), await socket(t, `ws://${node(3).ws}/client/hubs/keys`)];
  const second = made.service(3, made.secondary_connection_string);
  const secondary = await socket(t, (await second.getClientAccessToken()).url);
  const changed = await rookery("hub", "key", "regenerate", "keys", "--key", "primary");
  assert.equal((await primary.closed)[0], 1008);
  await assert.rejects(made.service(2).sendToAll(1), { statusCode: 401 });
  await rookery("hub", "update", "keys", "--anonymous", "false");
  assert.equal((await anonymous.closed)[0], 1008);

  await rookery("namespace", "create", "others");
  const namesake = await rookery("hub", "create", "keys", "--namespace", "others");
  await made.service(1, namesake.connection_string).sendToAll("for the other tenant");
  await made.service(1, changed.connection_string).sendToAll("own");
  assert.equal(await secondary.frames.next(), '"own"');
  await assert.rejects(rookery("hub", "describe", "keys"), /several namespaces/);
  const visit = (name, host) => socket(t, `ws://${node(1).ws}/client/hubs/${name}`, [], { headers: { host } });
  await rookery("hub", "create", "open", "--namespace", "others", "--anonymous");
  await visit("open", "balancer");
  await assert.rejects(visit("open", "open.unknown.rookery.localhost"), { status: 401 });
  await rookery("hub", "create", "open", "--namespace", dev.namespace);
  await assert.rejects(visit("open", "balancer"), { status: 401 });
  await visit("open", "open.others.rookery.localhost");

  const headers = { Authorization: `Bearer ${readFileSync(dev.api_token_file, "utf8").trim()}` };
  const base = `http://${node(2).rest}/client/v4/accounts/${dev.account}/pubsub/namespaces/${dev.namespace}/hubs`;
  const rest = async (method, path, body) => (await fetch(base + path, { method, headers, body: JSON.stringify(body) })).json();
  const twin = (await rest("POST", "", { name: "twin", keys_from: "keys" })).result;
  assert.equal(twin.connection_string, made.connectionString(2, changed.connection_string));
  await socket(t, (await rest("POST", "/twin/tokens", { user_id: "u" })).result.url);
  assert.equal((await rest("PUT", "/twin/handlers/h", { url: "ftp://example", user_events: ["*"] })).success, false);
  assert.equal((await rest("GET", "")).result.find((it) => it.name === "twin").connection_string, null);
  assert.equal((await rest("DELETE", "/keys")).success, true);
  assert.equal((await secondary.closed)[0], 1008);
  assert.ok(!(await rookery("hub", "list", "--namespace", dev.namespace)).some((it) => it.name === "keys"));
});
