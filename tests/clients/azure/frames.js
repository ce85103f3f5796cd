// Invocations, group streams, protobuf clients, and the names that a handler gets.
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { WebPubSubClient } = require("@azure/web-pubsub-client");
const { WebPubSubEventHandler } = require("@azure/web-pubsub-express");
const express = require("express");
const { Inbox, NO_PINGS, PLAIN, RELIABLE, greeted, hub, listen, node, rookery, socket } = require("./support.js");

const PROTOBUF = "protobuf.webpubsub.azure.v1";
const RELIABLE_PROTOBUF = "protobuf.reliable.webpubsub.azure.v1";

async function started(t, url) {
  const client = new WebPubSubClient(url, { autoReconnect: false, ...NO_PINGS });
  t.after(() => client.stop());
  await client.start();
  return client;
}

async function handled(t, name, options) {
  const made = await hub(t, name);
  const url = await listen(t, express().use(new WebPubSubEventHandler(name, { path: "/e", ...options }).getMiddleware()));
  await rookery("hub", "handler", "set", name, "--url", `${url}/e`, "--user-events", "*", "--system-events", "connect");
  return made;
}

/** A field of protobuf with fewer than 128 bytes. */
function field(number, ...parts) {
  const content = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([(number << 3) | 2, content.length]), content]);
}

test("an invocation gets the handler's answer, and the name that the handler got reaches the user", async (t) => {
  const made = await handled(t, "invoked", {
    handleConnect: ({ context }, response) => response.success({ UserId: context.userId, Roles: [] }),
    handleUserEvent: ({ context, data }, response) => (data ? response.success(context.userId, "text") : response.fail(400)),
  });
  const users = ["café", "caf%C3%A9", " café"];
  const sockets = await Promise.all(users.map((userId) => made.json(2, { userId })));
  for (const [n, userId] of users.entries()) {
    const client = await started(t, await made.url(1, { userId }));
    await assert.rejects(client.invokeEvent("who", false, "json"), /status 400/);
    for (const name of [(await client.invokeEvent("who", true, "json")).data, userId]) {
      await made.service(3).sendToUser(name, { n });
      assert.deepEqual((await sockets[n].frames.next()).data, { n });
    }
  }
  assert.equal(await sockets[0].ask({ type: "subscribeGroupState", group: "g" }), "BadRequest");
  assert.equal(await sockets[0].ask({ type: "joinGroup", group: "g" }), "Forbidden");
  assert.deepEqual(sockets.flatMap((ws) => ws.frames.items), []);
  await assert.rejects(made.json(1, { userId: "caf%c3%a9" }), { status: 400 });
});

test("a handler may allow only a replaced endpoint", async (t) => {
  const made = await handled(t, "replaced", {
    allowedEndpoints: ["https://proxy.test:8443"],
    handleConnect: ({ context }, response) => response.success({ userId: context.origin }),
  });
  await assert.rejects(made.json(1), { status: 500 });
  const { token } = await made.service(1, made.connection_string.replace(node(1).ws, "proxy.test")).getClientAccessToken();
  const url = `ws://${node(1).ws}/client/hubs/replaced?access_token=${token}`;
  const ws = await greeted(await socket(t, url, PLAIN, { headers: { host: "proxy.test:8443" } }));
  assert.equal(ws.hello.userId, "proxy.test");
});

test("a group stream arrives in order, and tells how it has ended", async (t) => {
  const [made, ended] = [await hub(t, "streamed"), new Inbox()];
  const [sender, receiver] = [await started(t, await made.url(1)), await started(t, await made.url(2, { groups: ["g"] }))];
  receiver.onGroupStream(async (stream) => {
    const got = [];
    try {
      for await (const message of stream) got.push(message.data);
    } catch (error) {
      got.push(error.userErrorCode ?? error.name);
    }
    ended.put(got);
  });
  const numbers = [...Array(100).keys()];
  for (const [finish, ...last] of [[(it) => it.end()], [(it) => it.abort({ userErrorCode: "E1" }), "E1"], [() => sender.stop(), "Cancelled"]]) {
    const stream = await sender.openGroupStream("g");
    for (const n of numbers) await stream.write(n, "json");
    await finish(stream);
    assert.deepEqual(await ended.next(), [...numbers, ...last]);
  }
});

test("protobuf clients talk with JSON clients, and recover at another node", async (t) => {
  const made = await hub(t, "binary");
  const json = await made.json(3, { groups: ["g"] });
  const sender = await socket(t, await made.url(2), PROTOBUF);
  const reliable = await socket(t, await made.url(1, { groups: ["g"] }), RELIABLE_PROTOBUF);
  const [hello] = [await reliable.frames.next(), await sender.frames.next()];
  const [id, token] = [hello.subarray(6, 32), hello.subarray(34)];
  assert.deepEqual(hello, field(3, field(1, field(1, id), field(3, token))));

  sender.send(field(1, field(1, "g"), [0x10, 7], field(3, field(1, "hi"))));
  assert.deepEqual(await sender.frames.next(), field(1, [0x08, 7, 0x10, 1]));
  assert.equal((await json.frames.next()).data, "hi");
  const message = (data, sequence) => field(2, field(1, "group"), field(2, "g"), field(3, data), [0x20, sequence]);
  assert.deepEqual(await reliable.frames.next(), message(field(1, "hi"), 1));

  reliable.terminate();
  const url = `ws://${node(2).ws}/client/hubs/binary?awps_connection_id=${id}&awps_reconnection_token=${token}`;
  assert.equal((await (await socket(t, url, RELIABLE)).closed)[0], 1008);
  const again = await socket(t, url, [RELIABLE, RELIABLE_PROTOBUF]);
  for (const frame of [hello, message(field(1, "hi"), 1)]) assert.deepEqual(await again.frames.next(), frame);
  json.say({ type: "sendToGroup", group: "g", data: [1] });
  assert.deepEqual(await again.frames.next(), message(field(1, "[1]"), 2));
  sender.send("text");
  assert.equal((await sender.closed)[0], 1003);
});
