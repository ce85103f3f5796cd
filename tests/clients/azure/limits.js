// The broker's rate limits, and what administrators see of a hub's clients.
const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { test } = require("node:test");
const { RELIABLE, connect, dev, hub, node, rookery, socket, until } = require("./support.js");

const TOO_FAST = "more packets per second than allowed";
const limit = (name, setting) => rookery("broker", "update", name, "--namespace", dev.namespace, "--set", setting);
const times = (count, make) => Array.from({ length: count }, (_, n) => make(n));

test("clients of a hub are listed with their transport", async (t) => {
  const made = await hub(t, "listed");
  await Promise.all([made.json(1), made.device(1)]);
  const listed = await rookery("client", "list", "--broker", "listed", "--namespace", dev.namespace);
  assert.deepEqual(listed.clients.map((client) => client.transport), ["ws", "ws"]);
});

test("packets_per_s ends a JSON client that is connected already", async (t) => {
  const ws = await (await hub(t, "packets1")).json(1);
  await limit("packets1", "packets_per_s=10");
  times(500, (n) => ws.say({ type: "sendToGroup", group: "g", data: n, ackId: n + 1 }));
  const last = await ws.frames.find((frame) => frame.event === "disconnected" || frame.ackId === 500);
  assert.equal(last.message, TOO_FAST);
  assert.deepEqual(await ws.closed, [1008, TOO_FAST]);
});

test("packets_per_s ends an MQTT client", async (t) => {
  const made = await hub(t, "packets2");
  await limit("packets2", "packets_per_s=10");
  const client = await made.device(1);
  const published = Promise.all(times(500, () => client.publishAsync("g", "x", { qos: 1 }))).catch(() => client.dismissed);
  assert.equal((await Promise.race([client.dismissed, published])).reasonCode, 0x96);
});

test("packets_per_s counts packets in the frame of the CONNECT", async (t) => {
  const made = await hub(t, "packets4");
  await limit("packets4", "packets_per_s=10");
  const ws = await socket(t, await made.url(1, { clientProtocol: "mqtt" }), "mqtt");
  const [connect, publish, ping, pong] = ["100e00044d5154540502003c00000161", "30050001670078", "c000", "d000"];
  ws.send(Buffer.from(connect + publish.repeat(500) + ping, "hex"));
  const last = await ws.frames.find((frame) => frame.includes(TOO_FAST) || frame.toString("hex").endsWith(pong));
  assert.ok(last.includes(TOO_FAST));
});

test("packets_per_s does not count what the node sends for a client", async (t) => {
  const made = await hub(t, "packets3");
  await limit("packets3", "packets_per_s=2");
  const ws = await made.json(1, { groups: times(200, (n) => `g${n}`) }, RELIABLE);
  const senders = await Promise.all(times(10, () => made.json(1)));
  await Promise.all(senders.map((sender) => sender.ask({ type: "sendToGroup", group: "g0", data: 1 })));
  await ws.frames.find((frame) => frame.sequenceId === 10);
  assert.equal(await ws.ask({ type: "leaveGroup", group: "g0" }), "ok");
});

// The first message uses up the bytes of days. So the second one waits until the limit is lifted.
for (const kind of ["json", "device"]) {
  test(`bytes_per_s holds a client back: ${kind}`, async (t) => {
    const [name, large] = [`bytes${kind}`, "x".repeat(200_000)];
    const made = await hub(t, name);
    await limit(name, "bytes_per_s=1");
    const [sender, receiver] = await Promise.all([made[kind](1), made.json(1, { groups: ["g"] })]);
    const properties = { contentType: "text/plain" };
    const send = (data) => (kind === "json" ? sender.say({ type: "sendToGroup", group: "g", data }) : sender.publish("g", data, { properties }));
    send(large);
    send("second");
    assert.equal((await receiver.frames.next()).data, large);
    await made.service(1).group("g").sendToAll("between", { contentType: "text/plain" });
    assert.equal((await receiver.frames.next()).data, "between");
    await limit(name, "bytes_per_s=0");
    assert.equal((await receiver.frames.next()).data, "second");
  });
}

test("the full queues of one user do not stop a message to another", async (t) => {
  const made = await hub(t, "hoarded");
  await limit("hoarded", "queue_full=refuse");
  await limit("hoarded", "queued_messages=16");
  const ann = await made.json(1, { userId: "ann" }, RELIABLE);
  await rookery("user", "create", "bob", "--password", "pw", "--broker", "hoarded", "--namespace", dev.namespace);
  const tls = { ca: readFileSync(dev.ca), servername: `hoarded.${dev.namespace}.rookery.localhost` };
  const kept = { clientId: "hoarder", clean: false, properties: { sessionExpiryInterval: 60 } };
  const hoarder = await connect(t, `mqtts://${node(1).mqtts}`, { ...tls, ...kept, username: "bob", password: "pw" });
  await hoarder.subscribeAsync("g", { qos: 1 });
  await hoarder.endAsync();
  const sender = await made.device(1);
  await until(() => sender.publishAsync("g", "x", { qos: 1 }).then(() => false, (error) => error.code === 0x97));
  await made.service(1).sendToUser("ann", 1);
  assert.equal((await ann.frames.next()).data, 1);
});
