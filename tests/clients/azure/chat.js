// The chat of chat-server.js, with its browsers and devices at different nodes.
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { WebPubSubClient, WebPubSubJsonProtocol } = require("@azure/web-pubsub-client");
const chat = require("./chat-server.js");
const { NO_PINGS, Inbox, connect, hub, listen, node, rookery, socket } = require("./support.js");

test("a chat that was written for Azure", async (t) => {
  const made = await hub(t, "sample_chat");
  const server = await listen(t, chat(made.connection_string));
  const events = ["--user-events", "*", "--system-events", "connect,connected,disconnected"];
  await rookery("hub", "handler", "set", "sample_chat", "--url", `${server}/eventhandler`, ...events);
  // As a load balancer would, this sends each client to some node.
  const negotiate = async (id, query) => (await (await fetch(`${server}/negotiate?${query}`)).json()).url.replace(node(1).ws, node(id).ws);
  const browser = async (id, user, options) => {
    const client = new WebPubSubClient({ getClientAccessUrl: () => negotiate(id, `id=${user}`) }, { messageRetryOptions: { maxRetries: 0 }, ...NO_PINGS, ...options });
    const [group, own] = [new Inbox(), new Inbox()];
    client.on("group-message", ({ message }) => group.put(message));
    client.on("server-message", ({ message }) => own.put(message.data));
    t.after(() => client.stop());
    await client.start();
    assert.deepEqual((await group.next()).data, { joined: user });
    return { client, group, own };
  };

  const ann = await browser(2, "ann");
  const bob = await browser(3, "bob", { protocol: WebPubSubJsonProtocol() });
  assert.deepEqual((await ann.group.next()).data, { joined: "bob" });
  await assert.rejects(socket(t, await negotiate(1, "id=mallory")), { status: 401 });
  const url = await negotiate(1, "protocol=mqtt");
  await assert.rejects(connect(t, url, { username: "lamp", password: "guess" }), { code: 135 });
  await assert.rejects(connect(t, url, { username: "lamp", password: "guess", protocolVersion: 4 }), { code: 5 });
  const lamp = await connect(t, url, { clientId: "lamp1", username: "lamp", password: "open sesame" });
  assert.equal((await lamp.messages.next()).text, '{"joined":"lamp"}');
  for (const { group } of [ann, bob]) assert.deepEqual((await group.next()).data, { joined: "lamp" });

  await ann.client.sendToGroup("lobby", "hello", "text", { noEcho: true });
  const [heard, got] = [await bob.group.next(), await lamp.messages.next()];
  assert.deepEqual([heard.data, heard.fromUserId, heard.group], ["hello", "ann", "lobby"]);
  assert.deepEqual([got.text, got.qos, { ...got.properties }], ["hello", 1, { contentType: "text/plain" }]);
  await lamp.publishAsync("lobby", '{"on":true}', { qos: 1, properties: { contentType: "application/json" } });
  const reported = await ann.group.next();
  assert.deepEqual([reported.data, reported.fromUserId], [{ on: true }, "lamp"], "and no echo before it");

  await bob.client.joinGroup("room-1");
  await assert.rejects(bob.client.joinGroup("staff"), (error) => error.errorDetail.name === "Forbidden");
  for (const said of [1, 2]) {
    await ann.client.sendEvent("whisper", { to: "lamp", text: "off" }, "json");
    assert.deepEqual(await ann.own.next(), { said }, "the state is kept");
    const whispered = await lamp.messages.find((it) => it.topic === "$webpubsub/server/messages");
    assert.equal(whispered.text, '{"from":"ann","text":"off"}');
  }
  await assert.rejects(ann.client.sendEvent("dance", 1, "json"), (error) => error.errorDetail.name === "InternalServerError");
  const properties = { contentType: "application/json", correlationData: Buffer.from("c1") };
  await lamp.publishAsync("$webpubsub/server/events/whisper", '{"to":"bob","text":"done"}', { qos: 1, properties });
  assert.deepEqual(await bob.own.next(), { from: "lamp", text: "done" });
  const reply = await lamp.messages.next();
  assert.deepEqual([reply.topic, reply.text], ["$webpubsub/server/events/whisper/succeeded", '{"said":1}']);
  assert.deepEqual([`${reply.properties.correlationData}`, reply.properties.userProperties["azure-status-code"]], ["c1", "200"]);

  await lamp.endAsync();
  await ann.group.find((it) => it.data.left === "lamp");
  bob.client.stop();
  await ann.group.find((it) => it.data.left === "bob");
  const refusals = await rookery("hub", "refusals", "sample_chat");
  assert.deepEqual([refusals.length, refusals[2].user_id], [3, "mallory"]);
  assert.match(refusals[2].reason, /status 401: banned/);
  // The server must not be told of the ends of this test's clients when it has gone.
  await rookery("hub", "handler", "remove", "sample_chat");
});
