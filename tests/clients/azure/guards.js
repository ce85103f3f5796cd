// What clients must not get past, the edges of the limits, and what hubs refuse with a reason.
const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { test } = require("node:test");
const { WebPubSubServiceClient } = require("@azure/web-pubsub");
const express = require("express");
const { PLAIN, RELIABLE, connect, dev, greeted, hub, listen, node, rookery, socket, until } = require("./support.js");

const MIB = 2 ** 20;
const TEXT = { contentType: "text/plain" };
const broker = (...words) => rookery("broker", ...words, "--namespace", dev.namespace);

test("a regenerated key ends on every hub that shares it", async (t) => {
  const first = await hub(t, "shared1");
  const [second] = await Promise.all([hub(t, "shared2", "--keys-from", "shared1"), hub(t, "apart")]);
  const ws = await first.json(2);
  const changed = await rookery("hub", "key", "regenerate", "shared2", "--key", "primary");
  for (const made of [first, second]) {
    await assert.rejects(made.json(3), { status: 401 });
    await made.service(3, changed.connection_string).sendToAll(1);
    await made.service(3, first.secondary_connection_string).sendToAll(1);
  }
  await ws.closed;
  assert.deepEqual(changed.changed_hubs, ["shared2", "shared1"]);
});

test("a hook gets the groups that its filters match, and only the hub names a sender", async (t) => {
  const made = await hub(t, "guarded");
  const hook = express().use(express.json(), ({ body }, answer) => answer.json(body.filter((it) => it.payload !== "bad")));
  await broker("update", "guarded", "--on-publish-url", await listen(t, hook), "--on-publish-topics", "chat/#");
  const ws = await made.json(2, { userId: "ann", groups: ["room", "chat/a"] });

  await t.test("groups", async () => {
    const send = (group) => ws.ask({ type: "sendToGroup", group, dataType: "text", data: "bad" });
    assert.notEqual(await send("chat/c++"), "ok");
    assert.equal(await send("other/c++"), "ok");
    for (const options of [TEXT, { ...TEXT, excludedConnections: ["x"] }]) {
      await assert.rejects(made.service(1).group("chat/#").sendToAll("bad", options), { statusCode: 403 });
    }
  });

  await t.test("senders", async () => {
    const { sensor: password } = await broker("issue", "guarded", "--client-id", "sensor");
    const watcher = await made.device(3, { groups: ["room", "chat/a"] });
    const properties = { userProperties: { "$wps-from": "admin", own: "1" } };
    const will = { topic: "room", payload: "x", properties };
    const sensor = await connect(t, `mqtt://${node(1).mqtt}`, { clientId: "sensor", username: "any", password, will });
    const post = { method: "POST", body: "x", headers: { authorization: `Bearer ${password}` } };
    for (const send of [
      () => sensor.publish("room", "x", { properties }),
      () => sensor.publish("chat/a", "x", { properties }),
      async () => assert.ok((await fetch(`http://${node(1).rest}/publish/room?user=$wps-from=admin&user=own=1`, post)).ok),
      () => sensor.stream.destroy(),
    ]) {
      await send();
      assert.equal((await ws.frames.next()).fromUserId ?? null, null, `${send}`);
      assert.deepEqual({ ...(await watcher.messages.next()).properties.userProperties }, { own: "1" });
    }
  });
});

test("the edges of a hub", async (t) => {
  const made = await hub(t, "edges");

  await t.test("a body and a frame of exactly 1 MiB are delivered", async (t) => {
    const [ws, body] = [await socket(t, await made.url(2, { userId: "ann", groups: ["g"] })), Buffer.alloc(MIB, 7)];
    const sender = await socket(t, `${await made.url(3, { userId: "bob" })}&webpubsub_mode=sendToGroup&group=g`);
    await made.service(1).group("g").sendToAll(body);
    await made.service(1).sendToUser("ann", body);
    sender.send(body);
    for (let n = 0; n < 3; n++) assert.ok(body.equals(await Promise.race([ws.frames.next(), sender.closed])));
  });

  await t.test("a reliable client recovers after close code 1001", async (t) => {
    const ws = await made.json(1, {}, RELIABLE);
    ws.close(1001);
    assert.equal((await ws.closed)[0], 1001);
    const query = `awps_connection_id=${ws.id}&awps_reconnection_token=${ws.hello.reconnectionToken}`;
    const again = await socket(t, `ws://${node(1).ws}/client/hubs/edges?${query}`, RELIABLE);
    assert.equal((await Promise.race([greeted(again), again.closed])).id, ws.id);
  });

  await t.test("Socket.IO and Entra ID are refused by name", async () => {
    const refusal = async (path, options) => (await fetch(`http://${node(1).ws}${path}`, options)).text();
    for (const path of ["/clients/socketio/hubs/edges/?EIO=4", "/socket.io/?EIO=4"]) {
      assert.match(await refusal(path), /Socket.IO is not supported/);
    }
    const token = ['{"alg":"RS256"}', "{}", "signature"].map((it) => Buffer.from(it).toString("base64url")).join(".");
    const post = { method: "POST", headers: { authorization: `Bearer ${token}` } };
    assert.match(await refusal("/api/hubs/edges/:send", post), /Entra ID .* not supported/);
  });

  await t.test("revoke says that it does not reach the hub's clients", async () => {
    const { token } = await made.service(1).getClientAccessToken();
    await assert.rejects(broker("revoke", "edges", token), /hub key regenerate/);
    assert.match((await broker("revoke", "edges", "lamp")).notice, /hub key regenerate/);
  });

  await t.test("the connection string with TLS needs no allowInsecureConnection", async (t) => {
    const tlsOptions = { ca: readFileSync(dev.ca) };
    const service = new WebPubSubServiceClient(made.tls_connection_string, "edges", { tlsOptions });
    const ws = await greeted(await socket(t, (await service.getClientAccessToken()).url, PLAIN, tlsOptions));
    await service.sendToAll("hello");
    assert.equal((await ws.frames.next()).data, "hello");
  });

  await t.test("a handler takes patterns of user events", async (t) => {
    const url = await listen(t, express());
    const set = (events) => rookery("hub", "handler", "set", "edges", "--url", url, "--user-events", events);
    assert.deepEqual((await set("chat.*,**.v?")).handlers[0].user_events, ["chat.*", "**.v?"]);
    await assert.rejects(set("chat/*"), /user_events/);
  });
});

test("--session-expiry bounds how long a kept MQTT session counts as connected", async (t) => {
  const made = await hub(t, "presence", "--session-expiry", "0s");
  assert.equal(made.session_expiry, 0);
  const lamp = await made.device(1, {}, { protocolVersion: 4, clean: false, clientId: "lamp" });
  assert.ok(await made.service(2).connectionExists("lamp"));
  await lamp.endAsync();
  await until(async () => !(await made.service(2).connectionExists("lamp")));
});
