// Sessions while their clients move or wait, and while their nodes stop or die.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { existsSync } = require("node:fs");
const { createConnection } = require("node:net");
const { test } = require("node:test");
const express = require("express");
const { Inbox, RELIABLE, dev, greeted, hub, listen, node, rookery, socket, until } = require("./support.js");

const kept = (clientId) => ({ clientId, clean: false, properties: { sessionExpiryInterval: 600 } });

/** A hub whose handler gets `system` events and all user events. `answer` may hold one back. */
async function watched(t, name, system, { answer = (event) => event.response.end(), validate = () => 200 } = {}) {
  const [made, events] = [await hub(t, name), new Inbox()];
  const app = express()
    .options("/validate", (_, response) => response.status(validate()).set("WebHook-Allowed-Origin", "*").end())
    .post("/:event", express.json({ strict: false }), ({ params, headers, body }, response) => {
      const event = { name: params.event, id: headers["ce-connectionid"], headers, body, response };
      events.put(event);
      answer(event);
    });
  const url = `${await listen(t, app)}/{event}`;
  await rookery("hub", "handler", "set", name, "--url", url, "--user-events", "*", "--system-events", system);
  return { ...made, events };
}

/** Recovers a reliable connection at node `id`, as the SDKs do. Resolves with nothing if it has ended. */
async function recover(t, name, { hello }, id) {
  const query = `awps_connection_id=${hello.connectionId}&awps_reconnection_token=${hello.reconnectionToken}`;
  for (;;) {
    const ws = await socket(t, `ws://${node(id).ws}/client/hubs/${name}?${query}`, RELIABLE);
    const outcome = await Promise.race([greeted(ws), ws.closed.then(([code]) => code)]);
    if (outcome !== 1013) return outcome === 1008 ? undefined : outcome;
  }
}

/** What arrives before the message 0. */
async function received(client) {
  for (const all = []; ; ) {
    const data = client.frames ? (await client.frames.next()).data : Number((await client.messages.next()).text);
    if (data === 0) return all;
    all.push(data);
  }
}

test("REST calls reach a reliable client while it changes its node", async (t) => {
  const { json, service } = await hub(t, "restless");
  let ws = await json(1, { userId: "ann" }, RELIABLE);
  let [sent, moves] = [0, true];
  const sending = (async () => {
    while (moves) await service(1 + (sent % 3)).sendToUser("ann", ++sent);
  })();
  for (const id of [2, 3, 1, 2, 3, 1]) {
    ws.close(1001);
    ws = await recover(t, "restless", ws, id);
  }
  moves = false;
  await sending;
  await service(1).sendToUser("ann", 0);
  assert.deepEqual(await received(ws), Array.from({ length: sent }, (_, n) => n + 1));
  const [last] = await Promise.all([recover(t, "restless", ws, 2), service(3).closeUserConnections("ann")]);
  await last?.closed;
  assert.equal(await recover(t, "restless", ws, 3), undefined);
});

test("a recovery whose client has left does not take the connection, but a normal close ends it", async (t) => {
  const made = await watched(t, "abandoned", "disconnected");
  const ws = await made.json(1, {}, RELIABLE);
  /** The request and the close frame are one write, so the node reads them together. */
  const recoverAndClose = (code) => {
    const { host, hostname, port } = new URL(`ws://${node(2).ws}`);
    const head = [
      `GET /client/hubs/abandoned?awps_connection_id=${ws.id}&awps_reconnection_token=${ws.hello.reconnectionToken} HTTP/1.1`,
      `Host: ${host}`,
      "Connection: Upgrade",
      "Upgrade: websocket",
      "Sec-WebSocket-Version: 13",
      `Sec-WebSocket-Key: ${Buffer.alloc(16).toString("base64")}`,
      `Sec-WebSocket-Protocol: ${RELIABLE}`,
    ];
    const close = Buffer.from([0x88, 0x82, 0, 0, 0, 0, code >> 8, code & 0xff]);
    const raw = createConnection(Number(port), hostname);
    raw.write(Buffer.concat([Buffer.from(`${head.join("\r\n")}\r\n\r\n`), close]));
    return once(raw.resume(), "close");
  };
  await recoverAndClose(1001);
  await made.service(1).sendToConnection(ws.id, 1);
  assert.equal((await Promise.race([ws.frames.next(), ws.closed])).data, 1);
  await recoverAndClose(1000);
  assert.equal((await made.events.next()).id, ws.id);
  assert.equal(await recover(t, "abandoned", ws, 3), undefined);
});

test("the first event is retried, connected blocks no other, and a refused client is disconnected", async (t) => {
  const [statuses, answer] = [[503], (event) => event.name === "connected" || event.response.end()];
  const made = await watched(t, "patient", "connect,connected,disconnected", { answer, validate: () => statuses.pop() ?? 200 });
  await rookery("broker", "update", "patient", "--namespace", dev.namespace, "--set", "connections_per_node=1");
  const ws = await made.json(2);
  const held = await made.events.find((it) => it.name === "connected");
  assert.equal(await ws.ask({ type: "event", event: "e", data: 1 }), "ok");
  assert.equal((await made.events.next()).name, "e");
  held.response.end();
  await assert.rejects(made.json(2), { status: 429 });
  const [allowed, ended] = [await made.events.next(), await made.events.next()];
  assert.deepEqual([allowed.name, ended.name, ended.id], ["connect", "disconnected", allowed.id]);
});

test("group events follow connected, and a recovery makes none", async (t) => {
  const made = await watched(t, "comings", "connected,disconnected,joined,left");
  const next = () => made.events.next().then((it) => `${it.name} ${it.body.group ?? ""}`.trim());
  const first = await made.json(1, { userId: "ann", groups: ["a"] }, RELIABLE);
  assert.deepEqual([await next(), await next()], ["connected", "joined a"]);
  const ws = await recover(t, "comings", first, 2);
  await ws.ask({ type: "joinGroup", group: "a" });
  await made.service(3).group("b").addUser("ann");
  await ws.ask({ type: "leaveGroup", group: "a" });
  assert.deepEqual([await next(), await next()], ["joined b", "left a"]);
});

for (const [name, id, signal] of [["stopped", 3, "SIGTERM"], ["killed", 2, "SIGKILL"]]) {
  test(`sessions outlive a node that is ${name}, and other connections are disconnected`, async (t) => {
    const answer = ({ response }) => response.set("ce-connectionState", "c3RhdGU=").end();
    const made = await watched(t, name, "disconnected", { answer });
    const [service, ann] = [made.service(1), { userId: "ann", roles: [], groups: ["old"] }];
    const [reliable, banned] = [await made.json(id, ann, RELIABLE), await made.json(id, { userId: "bob" }, RELIABLE)];
    const passing = [(await made.json(id)).id, (await made.device(id, {}, { clientId: "passing" })).options.clientId];
    await made.device(id, ann, kept("connected"));
    for (const client of ["waiting", "robbed"]) await (await made.device(id, ann, kept(client))).endAsync();
    await reliable.ask({ type: "event", event: "e", data: 1, ackId: 99 });
    await made.events.next();
    await service.sendToConnection(reliable.id, -1);
    const unacknowledged = await reliable.frames.next();

    process.kill(node(id).pid, signal);
    assert.equal((await reliable.closed)[0], signal === "SIGTERM" ? 1001 : 1006);
    assert.deepEqual([(await made.events.next()).id, (await made.events.next()).id].sort(), passing.sort());
    await service.sendToUser("ann", 1);
    await service.sendToAll(2, { filter: "'old' in groups" });
    await service.group("old").removeUser("ann");
    await service.group("new").addUser("ann");
    await service.group("old").sendToAll(-2);
    await service.group("new").sendToAll(3);
    await service.sendToAll(4);
    for (const client of [reliable.id, "waiting"]) await service.grantPermission(client, "sendToGroup", { targetName: "g" });
    await service.closeUserConnections("bob", { reason: "banned" });
    assert.deepEqual(await made.events.next().then((it) => [it.id, it.body.reason]), [banned.id, "banned"]);
    assert.equal(await recover(t, name, banned, 1), undefined);

    const ws = await recover(t, name, reliable, 1);
    const devices = [await made.device(1, ann, kept("waiting")), await made.device(1, ann, kept("connected"))];
    assert.deepEqual([ws.hello.userId, await ws.frames.next()], ["ann", unacknowledged]);
    await service.sendToUser("ann", 0);
    for (const client of [ws, ...devices]) assert.deepEqual(await received(client), [1, 2, 3, 4]);
    for (const [group, outcome] of [["g", "ok"], ["h", "Forbidden"]]) assert.equal(await ws.ask({ type: "sendToGroup", group, data: 1 }), outcome);
    await devices[0].publishAsync("g", "1", { qos: 1 });
    assert.equal((await made.device(1, { userId: "eve" }, kept("robbed"))).connack.sessionPresent, false);
    assert.equal((await made.events.next()).id, "robbed");
    ws.close(1000);
    assert.deepEqual(await made.events.next().then((it) => [it.id, it.headers["ce-connectionstate"]]), [ws.id, "c3RhdGU="]);
    if (signal === "SIGTERM") await restart(id);
  });
}

async function restart(id) {
  // Its ports close before `rookery dev` has seen it end.
  await until(() => !existsSync(`/proc/${node(id).pid}`));
  await rookery("dev", "start", `${id}`, "--data-dir", process.env.ROOKERY_DEV);
}
