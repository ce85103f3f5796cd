// Finding things in a fleet. The console is behind a proxy with a path prefix. The tests run in this order.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { test } from "node:test";
import {
  card,
  comeBack,
  confirm,
  fill,
  go,
  info,
  mqtt,
  open,
  origin,
  press,
  requested,
  row,
  runCommand,
  sees,
  shell,
} from "./support.mjs";

const PREFIX = "/tools/mqtt";
const proxy = createServer((incoming, outgoing) => {
  const { url, method, headers } = incoming;
  if (!url.startsWith(`${PREFIX}/`)) return outgoing.writeHead(404).end();
  const forwarded = request(origin(1) + url.slice(PREFIX.length), { method, headers }, (reply) =>
    reply.pipe(outgoing.writeHead(reply.statusCode, reply.headers)),
  );
  incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
})
  .listen(0, "127.0.0.1")
  .unref();
await once(proxy, "listening");
const root = `http://127.0.0.1:${proxy.address().port}${PREFIX}/`;
const signedIn = () => open(root + new URL(info.console).hash);

await shell(
  `for name in annabel bob; do rookery user create $name --broker hello --password secret --publish 'fw/#' --subscribe 'fw/#'; done`,
);
const device = (node, clientId, username, options) =>
  mqtt(node, { clientId, username, password: "secret", ...options });
const follow = (within, name) => within.getByRole("link", { name, exact: true }).first().click();
const figure = (page, name) => page.getByRole("figure", { name }).locator("figcaption");

test("climbing queued bytes lead to the broker, the device and its user, and a purge ends them", async () => {
  for (const [id, user] of [
    ["auto-0b21", "bob"],
    ["auto-5f3a", "annabel"],
  ]) {
    const client = await device(2, id, user, { clean: false, properties: { sessionExpiryInterval: 600 } });
    await client.subscribeAsync(`fw/${id}`, { qos: 1 });
    await client.endAsync();
  }
  const office = await device(3, "office", "bob");
  const page = await signedIn();
  await sees(figure(page, "Queued bytes"), "0 B");
  await sees(row(page, "node-3").locator("[data-label=Connections]"), /^1$/);
  await sees(row(page, "node-3").locator("[data-label=Memory]"), /^[1-9][\d.]* MiB/);
  await office.publishAsync("fw/auto-0b21", "x", { qos: 1 });
  for (const total of [/^40(\.\d)? KiB/, /^80(\.\d)? KiB/]) {
    await office.publishAsync("fw/auto-5f3a", Buffer.alloc(40 << 10), { qos: 1 });
    await comeBack(page);
    await sees(figure(page, "Queued bytes"), total);
  }

  await follow(page, "Queued bytes");
  await follow(card(page, "Usage by broker"), "demo/hello");
  await sees(card(page, "Largest queues").getByRole("row").nth(1), "annabel");
  await sees(card(page, "How to connect"), /mosquitto_pub -h hello\.demo\./);
  await follow(page, "Queued bytes");
  await follow(card(page, "Connections and sessions").getByRole("row").nth(1), "auto-5f3a");
  await follow(card(page, "auto-5f3a"), "annabel");
  await sees(card(page, "Users of hello"), "annabel");
  assert.equal(await row(page, "bob").count(), 0);
  await page.goBack();
  await follow(card(page, "auto-5f3a"), "Messages");
  await press(page, "Purge");
  await confirm(page);
  await sees(page, "No messages wait");
  await go(page, "Overview");
  await sees(figure(page, "Queued messages"), /^1$/);

  await go(page, "Audit log");
  await sees(page, "create user");
  await fill(page, { Search: "PURGE" });
  await row(page, "create user").first().waitFor({ state: "detached" });
  await page.reload();
  await sees(page.getByRole("table"), "auto-5f3a");
  assert.equal(await row(page, "create user").count(), 0);
  await press(page, "Sign out");
  await sees(page, "Welcome to Rookery");
  assert.deepEqual(
    requested.filter((url) => !url.startsWith(root)),
    [],
  );
});

test("a topic's recent messages lead to the publisher's permissions, and a viewer gets no content", async () => {
  const office = await device(3, "office", "bob");
  await office.publishAsync("fw/latest", "1", { qos: 1, retain: true });
  const { token } = JSON.parse(await shell("rookery token create wall --role viewer --output json"));
  const path = `accounts/${info.account}/pubsub/namespaces/demo/brokers/hello/tap?tap=1`;
  const asViewer = async () =>
    (await fetch(`${origin(2)}/client/v4/${path}`, { headers: { authorization: `Bearer ${token}` } })).text();
  const page = await signedIn();
  await go(page, "Topics");
  await page.getByRole("treeitem", { name: "latest" }).click();
  await sees(page, "0 messages since");
  await asViewer();
  await office.publishAsync("fw/latest", "s3cret-2", { qos: 1, properties: { userProperties: { key: "s3cret" } } });
  const viewed = await asViewer();
  assert.deepEqual([viewed.includes("office"), viewed.includes("s3cret")], [true, false]);
  for (const text of ["office as bob", "key: s3cret", "s3cret-2"]) await sees(page.getByRole("article"), text);
  await follow(page.getByRole("article"), "office");
  await sees(card(page, "Permissions"), "publish fw/#");
});

test("each Edit changes its setting, by form and by command", async () => {
  await shell(
    "rookery ingest create lake --broker hello; rookery broker create far; rookery link create out --broker hello --filter l --to far; rookery hub create lobby",
  );
  const page = await signedIn();
  const edits = [
    ["Cluster", "Change the cluster's settings", "Replace after", "cluster status", ["1", /86400/], ["2", /172800/]],
    [
      "Bridges",
      "Update the bridge out",
      "State topic",
      "link describe out --broker hello",
      ["s/1", /s\/1/],
      ["s/2", /s\/2/],
    ],
    [
      "Ingests",
      "Update the ingest lake",
      "Seal age (ms)",
      "ingest describe lake --broker hello",
      ["7000", /: 7000/],
      ["8000", /: 8000/],
    ],
    [
      "Users",
      "Change the topics of anonymous clients",
      "Publish",
      "broker anonymous hello",
      ["p/1", /p\/1/],
      ["p/2", /p\/2/],
    ],
    ["Brokers", "Rename the broker far", "Name", "broker list", ["far-1", /far-1/], ["far-2", /far-2/]],
    ["Namespaces", "Rename the namespace demo", "Name", "namespace list", ["demo-1", /demo-1/], ["demo-2", /demo-2/]],
  ];
  await go(page, "Hubs");
  await press(row(page, "lobby"), "Edit");
  await page.getByLabel("Anonymous").check();
  await confirm(page);
  assert.match(await shell("rookery hub describe lobby --output json"), /"anonymous": true/);
  for (const [title, edit, label, describe, ...changes] of edits) {
    await go(page, title);
    for (const [index, [value, stored]] of changes.entries()) {
      await page.getByTitle(index > 0 && label === "Name" ? `${edit}-1` : edit).click();
      await (index === 0 ? runCommand : confirm)(page, { [label]: value });
      assert.match(await shell(`rookery ${describe} --output json`), stored);
    }
  }
});
