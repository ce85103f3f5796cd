// Clients and features while their broker moves to the region eu and back. tests/real/features/moves.rs starts the cluster.
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { WebPubSubClient } = require("@azure/web-pubsub-client");
const express = require("express");
const { NO_PINGS, RELIABLE, connect, dev, hub, listen, node, rookery, until } = require("../azure/support.js");

/** With one node in each region, a home must survive its region. */
const SURVIVES = dev.nodes.length === 3;
const GOALS = [SURVIVES ? "--home eu --survive region" : "--home eu", "--no-home"];
const DEADLINE_MS = 60_000;
const PACKET_ID_NOT_FOUND = 0x92;

const cli = (words) => rookery(...words.split(" "), "--namespace", dev.namespace);
const move = (broker, goal) => cli(`broker move ${broker} ${goal} --timeout 3m`);
const issue = async (broker, id) => (await cli(`broker issue ${broker} --client-id ${id}`))[id];
const upTo = (last) => Array.from({ length: last }, (_, n) => n + 1);
const distinct = (all) => [...new Set(all)];

/** Waits until the list that `got` returns has `item`. */
function receives(name, got, item) {
  const deadline = AbortSignal.timeout(DEADLINE_MS);
  return until(() => got().includes(item) || (deadline.aborted && assert.fail(`${name} lacks ${item}: ${got()}`)));
}

/** A client with a persistent session that reconnects at once. */
async function device(t, broker, clientId, at, filter, qos) {
  const session = { clientId, clean: false, properties: { sessionExpiryInterval: 600 } };
  const login = { username: clientId, password: await issue(broker, clientId) };
  const retries = { reconnectPeriod: 1, connectTimeout: 90_000 };
  const client = await connect(t, `mqtt://${node(at).mqtt}`, { ...session, ...login, ...retries });
  const seen = { client, attempts: 0, got: () => client.messages.items.map((it) => JSON.parse(it.text)) };
  client.on("reconnect", () => seen.attempts++);
  if (filter) await client.subscribeAsync(filter, { qos });
  return seen;
}

/** Follows server-sent events as `EventSource` does. Resolves with the growing list of payloads. */
async function stream(t, url) {
  const payloads = [];
  const headers = {};
  const stop = new AbortController();
  const open = () => fetch(url, { headers, signal: stop.signal });
  const follow = async (response) => {
    let rest = "";
    for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        assert.notEqual(line, "event: end");
        assert.notEqual(line, "event: gap");
        if (line.startsWith("id: ")) headers["Last-Event-ID"] = line.slice(4);
        if (line.includes('"payload"')) payloads.push(Number(JSON.parse(line.slice(6)).payload));
      }
    }
    await follow(await open());
  };
  follow(await open()).catch((error) => assert.ok(stop.signal.aborted, error));
  t.after(() => stop.abort());
  return payloads;
}

/** Sends 1, 2, 3 and so on, one at a time. `stop` resolves with the last number. */
function count(t, send) {
  let last = 0;
  let isOver = false;
  const sending = until(async () => (await send(++last), isOver));
  const stop = async () => ((isOver = true), await sending, last);
  t.after(() => (isOver = true));
  return { stop, last: () => last };
}

test("clients reconnect once, and no feature loses a message", async (t) => {
  await cli("broker create moved --set client_events=on");
  await cli("broker create fixed");
  const pushed = new Map();
  const app = express().post("/", express.json(), ({ body }, response) => {
    for (const { id, payload } of body) pushed.set(id, Number(payload));
    response.end();
  });
  await cli(`push create hook --broker moved --filter n --url ${await listen(t, app)}`);
  await cli("queue create jobs --broker moved --filter n --keep 1h --partitions 2");
  await cli("link create out --broker moved --to fixed --filter n --remote-prefix out/");
  await cli("link create in --broker fixed --to moved --direction in --filter n --local-prefix in/");
  const links = () => Promise.all(["out --broker moved", "in --broker fixed"].map((it) => cli(`link describe ${it}`)));
  await until(async () => (await links()).every((it) => it.state === "connected"));

  const own = {
    sender: await device(t, "moved", "sender", 2),
    near: await device(t, "moved", "near", 1, "n", 2),
    far: await device(t, "moved", "far", 2, "http", 2),
    member: await device(t, "moved", "member", 3, "$share/g/n", 2),
    consumer: await device(t, "moved", "consumer", 2, "$queue/jobs", 1),
  };
  const linked = [await device(t, "fixed", "out", 1, "out/n", 2), await device(t, "fixed", "in", 2, "in/n", 2)];
  const token = await issue("moved", "web");
  const events = await stream(t, `http://${node(2).rest}/subscribe?topic=n&session=s&access_token=${token}`);
  const exactlyOnce = { near: own.near.got, member: own.member.got, out: linked[0].got, in: linked[1].got };
  const readers = {
    ...exactlyOnce,
    "push, by message ID": () => [...pushed.values()],
    consumer: () => distinct(own.consumer.got()),
    stream: () => events,
  };
  const caughtUp = (last) => Promise.all(Object.entries(readers).map(([name, got]) => receives(name, got, last)));

  const acknowledged = [];
  const posts = count(t, async (number) => {
    const request = { method: "POST", headers: { Authorization: `Bearer ${token}` }, body: `${number}` };
    const response = await fetch(`http://${node(1 + (number % 3)).rest}/publish/http?qos=2`, request);
    if (response.ok) acknowledged.push(number);
    await response.text();
  });
  // A repeated PUBREL may get this code, which MQTT.js reports as an error. It is none (MQTT 5 §3.7.2.1).
  const wasReleased = (error) => assert.equal(error.code, PACKET_ID_NOT_FOUND);
  const numbers = count(t, (number) => own.sender.client.publishAsync("n", `${number}`, { qos: 2 }).catch(wasReleased));
  await caughtUp(1);
  for (const goal of GOALS) {
    await move("moved", goal);
    await caughtUp(numbers.last() + 1);
  }
  const [last, lastPost] = await Promise.all([numbers.stop(), posts.stop()]);
  await caughtUp(last);
  await receives("far", own.far.got, lastPost);

  for (const [name, got] of Object.entries(readers)) assert.deepEqual({ [name]: got() }, { [name]: upTo(last) });
  const posted = own.far.got().filter((number) => acknowledged.includes(number));
  assert.deepEqual(posted, acknowledged);
  // On a slow machine, the pause may cut off the one request that is in flight.
  assert.ok(lastPost - acknowledged.length <= GOALS.length, `${acknowledged.length} of ${lastPost} succeeded`);
  for (const [name, { attempts }] of Object.entries(own)) assert.equal(attempts, GOALS.length, name);
  for (const { attempts } of linked) assert.equal(attempts, 0);
  for (const link of await links()) {
    assert.equal(link.dead_letters, 0);
    assert.doesNotMatch(JSON.stringify(link), /has lost/);
  }
  const replay = await device(t, "moved", "replay", 1, "$replay/jobs/first", 1);
  await receives("the replay", replay.got, last);
  assert.deepEqual(replay.got(), upTo(last));
});

test("a queue can be changed after a move, but not with the message IDs from before it", async (t) => {
  await cli("broker create kept");
  await cli("queue create jobs --broker kept --filter n");
  const { client } = await device(t, "kept", "sender", 1);
  await client.publishAsync("n", "1", { qos: 1 });
  const first = async () => (await cli("backlog list queue jobs --broker kept"))[0].id;
  const before = await first();
  await move("kept", GOALS[0]);
  // A partition keeps its IDs if its shard stays the same.
  if (before !== (await first())) {
    await assert.rejects(cli(`backlog remove queue jobs ${before} --broker kept`), /before a move/);
  }
  assert.equal((await cli("queue describe jobs --broker kept")).messages, 1);
  assert.equal((await cli("queue purge jobs --broker kept")).messages, 0);
  await cli("queue delete jobs --broker kept");
});

test("a hub gets no home that would be lost with its region", async (t) => {
  await hub(t, "homeless");
  await assert.rejects(move("homeless", "--home eu"), /is a hub.*--survive region/);
});

test("reliable clients of a hub recover, and each other one is disconnected once", { skip: !SURVIVES }, async (t) => {
  const made = await hub(t, "chat");
  const ended = [];
  const app = express()
    .options("/validate", (_, response) => response.set("WebHook-Allowed-Origin", "*").end())
    .post("/disconnected", ({ headers }, response) => (ended.push(headers["ce-userid"]), response.end()));
  await cli(`hub handler set chat --url ${await listen(t, app)}/{event} --system-events disconnected`);
  await made.json(1, { userId: "plain" });
  await made.json(3, { userId: "absent" }, RELIABLE);
  const url = await made.url(2, { userId: "ann", groups: ["g"] });
  const client = new WebPubSubClient(url, { ...NO_PINGS, autoReconnect: false });
  const got = [];
  for (const kind of ["group-message", "server-message"]) client.on(kind, ({ message }) => got.push(message.data));
  t.after(() => client.stop());
  await client.start();

  const accepted = [];
  const numbers = count(t, async (number) => {
    const service = made.service(1 + (number % 3));
    try {
      await (number % 2 ? service.sendToUser("ann", number) : service.group("g").sendToAll(number));
      accepted.push(number);
    } catch (error) {
      assert.equal(error.statusCode, 503);
    }
  });
  for (const goal of GOALS) {
    await move("chat", goal);
    await receives("ann", () => got, numbers.last() + 1);
  }
  const last = await numbers.stop();
  await receives("ann", () => got, last);
  const received = got.filter((number) => accepted.includes(number));
  assert.deepEqual(received, accepted);
  assert.ok(!ended.includes("ann"));
  await made.service(1).closeAllConnections();
  const users = ["absent", "ann", "plain"];
  for (const user of users) await receives("the handler", () => ended, user);
  assert.deepEqual(ended.sort(), users);
});
