// Each page of the console. The tests share a cluster, and run in this order.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import {
  apiToken,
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
  row,
  runCommand,
  sees,
  shell,
} from "./support.mjs";
import { declarations } from "./types.mjs";

const MARKUP = `<img src=x onerror="alert('&')">`;
const issue = async (broker) =>
  Object.values(JSON.parse(await shell(`rookery broker issue ${broker} --any-client-id --output json`)))[0];
const password = await issue("hello");
const device = (node, clientId, options) => mqtt(node, { clientId, username: "any", password, ...options });
const failing = createServer((_, response) => response.writeHead(500, { connection: "close" }).end())
  .listen(0, "127.0.0.1")
  .unref();
await once(failing, "listening");
const failingUrl = `http://127.0.0.1:${failing.address().port}/s3cret`;

async function loaded(page) {
  await page.waitForFunction(() => document.querySelector("main .card") && !document.querySelector(".loading"));
}

test("the types of the console are those of the API", async () => {
  const file = new URL("../../../server/admin/console/operations.d.ts", import.meta.url);
  const wanted = declarations(await (await fetch(`${origin(1)}/client/v4/openapi.json`)).json());
  if (process.env.CONSOLE_BLESS) writeFileSync(file, wanted);
  assert.ok(readFileSync(file, "utf8") === wanted, "run `CONSOLE_BLESS=1 scripts/test console`");
});

test("each form does what its command does, and deleting asks first", async () => {
  const page = await open();
  await shell("rookery broker create other");
  const kinds = [
    ["Namespaces", "namespace describe", { Description: `-${MARKUP}` }],
    ["Brokers", "broker describe", { Description: "$(exit 1)", "Lifetime of credentials": "2" }],
    ["Users", "user describe --broker hello", { Password: "pass", Publish: "a/#\nb c/+", Deny: "a/x" }],
    ["Queues", "queue describe --broker hello", { Filter: "jobs/#", Retention: "1", Partitions: "2" }],
    [
      "Push subscriptions",
      "push describe --broker hello",
      { Filter: "p/#", URL: failingUrl, "Dead letter topic": "dead", Attempts: "3", Headers: "X-Key: a b" },
      "Push to a webhook",
    ],
    [
      "Push subscriptions",
      "push describe --broker hello",
      {
        Filter: "p/#",
        URL: `postgres://ann@${new URL(failingUrl).host}/db`,
        Table: "t",
        Password: "pw",
        Check: false,
        Lanes: "2",
      },
      "Push to PostgreSQL",
    ],
    [
      "Bridges",
      "link describe --broker hello",
      { Filter: "l/#", URL: `mqtt://${info.nodes[1].mqtt}`, "User name": "ann", Password: await issue("other") },
    ],
    ["Ingests", "ingest describe --broker hello", { Destination: `${process.env.DEV_DIR}/ingest/readings` }],
    ["Hubs", "hub describe", {}],
  ];
  for (const [title, describe, values, button] of kinds) {
    const volatile = /_on$|^(id|client_id|dead_letter_session|keys|state|nodes?|last_error|lag_ms|\w+_positions)$/;
    const stored = async () =>
      JSON.parse(await shell(`rookery ${describe} twin --output json`), (key, it) =>
        volatile.test(key) ? undefined : it,
      );
    const begin = () => press(page, button ?? `New ${title.toLowerCase().slice(0, -1)}`);
    await go(page, title);
    await begin();
    await confirm(page, { Name: "twin", ...values });
    await press(row(page, "twin"), "Delete");
    const byForm = await stored();
    await runCommand(page);
    await row(page, "twin").waitFor({ state: "detached" });
    await begin();
    await runCommand(page, { Name: "twin", ...values });
    assert.deepEqual(await stored(), byForm);
    await press(row(page, "twin"), "Delete");
    await confirm(page);
    await row(page, "twin").waitFor({ state: "detached" });
  }
  await go(page, "Limits");
  await press(row(page, "packet_bytes"), "Edit");
  await assert.rejects(confirm(page, { Value: "much" }), /must be a whole number/);
  await confirm(page, { Value: "100KiB" });
  await sees(row(page, "packet_bytes"), "100 KiB");
  await go(page, "Audit log");
  await sees(page.getByRole("row").nth(1), "update broker");
});

test("a destination that does not work is a warning, or with Check an error", async () => {
  const page = await open();
  await go(page, "Ingests");
  await press(page, "New ingest");
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Check", { exact: true }).check();
  await assert.rejects(confirm(page, { Name: "lost", Destination: "/dev/null/in" }), /nothing was changed/i);
  await dialog.getByLabel("Check", { exact: true }).uncheck();
  await press(dialog, "Create");
  await sees(dialog, "data will wait on the nodes");
  await sees(row(page, "lost"), "retrying");
  await shell("rookery ingest delete lost --broker hello");
});

test("the focus stays with its row, and settings can be taken back", async () => {
  await shell(
    "rookery user create zoe --password a --publish x --broker other; rookery ingest create lake --broker other; rookery broker update other --expiration 2d",
  );
  const page = await open();
  await go(page, "Users");
  await page.getByLabel("Broker", { exact: true }).selectOption("other");
  await page.getByTitle("Clear the topics of zoe").focus();
  await shell("rookery user create amy --password a --publish x --broker other");
  await comeBack(page);
  await sees(page, "amy");
  await page.keyboard.press("Enter");
  await confirm(page);
  await sees(row(page, "zoe"), "as the broker allows");
  await go(page, "Ingests");
  await page.getByRole("link", { name: "Keys" }).click();
  await press(card(page, "Keys of lake"), "Delete");
  await runCommand(page);
  await sees(page, "None yet");
  await go(page, "Brokers");
  await press(row(page, "after 2 d"), "Edit");
  await page.getByLabel("Unit").selectOption("unlimited");
  await confirm(page);
  await sees(row(page, "other"), "never");
});

test("the tree has the topics of all nodes, as text, and works by keyboard", async () => {
  const [two, three] = [await device(2, "two"), await device(3, "three")];
  await two.publishAsync("a/bytes", Buffer.from([0, 255, 16]), { qos: 1, retain: true });
  const page = await open();
  await go(page, "Topics");
  await sees(page.getByRole("treeitem"), "00 ff 10");
  await loaded(page);
  await three.publishAsync(`b/${MARKUP}`, MARKUP, { qos: 1 });
  await sees(page.getByRole("treeitem").locator("code"), MARKUP);

  const sampled = page.waitForResponse(
    (it) => it.url().includes("sample?filter=b%2F") && it.request().method() === "GET",
  );
  await page.getByRole("tree").press("End");
  await sampled;
  await three.publishAsync(`b/${MARKUP}`, JSON.stringify({ long: "x".repeat(2000), end: 7 }), { qos: 1 });
  await sees(card(page, "Selected topic"), '"end": 7');
  assert.equal(await page.locator("main img").count(), 0);
  await assert.rejects(
    page.evaluate(() => (document.body.innerHTML = "x")),
    /TrustedHTML/,
  );

  for (const key of ["Home", "ArrowRight"]) await page.keyboard.press(key);
  await page.getByRole("button", { name: "Delete", exact: true }).press("Enter");
  await confirm(page);
  await page.getByRole("treeitem", { name: "retained" }).waitFor({ state: "detached" });
  await press(page, "Publish a message");
  await confirm(page, { Topic: "c/d e?", Payload: "by form" });
  await sees(page.getByRole("treeitem", { name: "d e?" }), "by form");

  const stopped = page.waitForResponse((it) => /sample\?sampler=\d+&stop=true/.test(it.url()) && it.ok());
  await go(page, "Refusals");
  await stopped;
  await two.publishAsync("c/d e?", "while nobody looked", { qos: 1, retain: true });
  await go(page, "Topics");
  await sees(page.getByRole("treeitem"), "while nobody looked");
});

test("a client is found, traced and kicked", async () => {
  const id = `${MARKUP}/?#%`;
  const client = await device(2, id, { clean: false, properties: { sessionExpiryInterval: 600 } });
  await client.subscribeAsync("orders/#", { qos: 1 });
  const dots = await device(3, "..");
  const page = await open();
  await go(page, "Clients");
  await page.getByRole("link", { name: "..", exact: true }).click();
  await sees(page, "cannot send the name");
  await page.goBack();
  await fill(page, { Search: "<IMG" });
  await row(page, "node-3").waitFor({ state: "detached" });
  await page.getByRole("link", { name: id }).click();
  await sees(card(page, "Subscriptions"), "orders/#");

  await card(page, id).getByRole("link", { name: "Trace" }).click();
  await sees(page, "Waiting for messages");
  await dots.publishAsync("orders/1", "x", { qos: 1 });
  await sees(row(page, "orders/1"), "acknowledged");
  await page.goBack();
  await press(page, "Kick");
  await confirm(page);
  await sees(card(page, id), "offline");
  await dots.publishAsync("orders/2", "x", { qos: 1 });
  await sees(card(page, id), /^Queued\s*1$/);
});

test("the client to try needs no API token, and says why it is refused", async () => {
  const admin = await open();
  await go(admin, "Credentials");
  await press(admin, "New password");
  const [issued] = await confirm(admin, { "Client IDs": "guest", Publish: "hello/#", Subscribe: "hello/#" });
  const page = await open(origin(2));
  await go(page, "Try a client");
  await fill(page, { "Credential or password": "wrong" });
  await press(page, "Connect");
  await sees(page, "reason code 0x8");
  await fill(page, { "Credential or password": ` ${issued} `, "Client ID": "guest", Payload: `é${MARKUP}` });
  await press(page, "Connect");
  await sees(page, "Connected to");
  await press(page, "Subscribe");
  await sees(page, "Unsubscribe");
  await page.getByLabel("QoS").selectOption("2");
  await press(page, "Publish");
  await sees(card(page, "Received"), `é${MARKUP}`);
  await fill(page, { Topic: "other" });
  await press(page, "Publish");
  await sees(page, "Not authorized");
  await press(row(admin, "guest"), "Delete");
  await confirm(admin);
  await sees(card(page, "1. Connect"), "reason code");
});

test("a hook and a hub show their last errors", async () => {
  const page = await open();
  await go(page, "Webhook");
  await press(page, "Set a webhook");
  await confirm(page, { URL: failingUrl, Topics: "checked/#" });
  await assert.rejects((await device(3, "hooked")).publishAsync("checked/1", "x", { qos: 1 }));
  await page.reload();
  await sees(page, "HTTP status 500");

  await shell("rookery hub create lobby");
  await go(page, "Hubs");
  await page.getByRole("link", { name: "lobby" }).click();
  await press(page, "New handler");
  await confirm(page, { Name: "main", URL: failingUrl, "System events": "connect" });
  const { url } = JSON.parse(await shell("rookery hub token lobby --output json"));
  await page.evaluate((url) => new Promise((resolve) => (new WebSocket(url).onclose = resolve)), url);
  await go(page, "Hubs");
  await sees(row(page, "lobby"), "status 500");
});

test("a viewer on a phone sees each page, but no payload and no secret, until the token is revoked", async () => {
  await shell(
    `rookery pub kept s3cret --retain -q 1 --broker hello; rookery push create out --filter kept --url ${failingUrl} --broker hello`,
  );
  const admin = await open();
  await go(admin, "API tokens");
  await press(admin, "New API token");
  const [token] = await confirm(admin, { Name: "wall" });
  const page = await open(origin(3), { viewport: { width: 360, height: 740 }, colorScheme: "dark" });
  const answers = [];
  page.on("requestfinished", (request) =>
    answers.push(
      request
        .response()
        .then((it) => it.text())
        .catch(() => ""),
    ),
  );
  await fill(page, { "API token": token });
  await page.keyboard.press("Enter");
  await sees(page, "healthy");
  for (const title of await page.locator("nav a").allTextContents()) {
    await press(page, "Menu");
    await go(page, title);
    await loaded(page);
    if (title === "Topics") {
      await page.getByRole("treeitem", { name: "kept" }).click();
      await sees(page, "Retained message");
    }
    assert.deepEqual(await page.locator("main .notice.bad, main button[title]").allInnerTexts(), [], title);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, title);
  }
  const all = (await Promise.all(answers)).join();
  assert.deepEqual(
    ['"topic":"kept"', "s3cret", "AccessKey", apiToken].map((text) => all.includes(text)),
    [true, false, false, false],
  );
  await press(row(admin, "wall"), "Revoke");
  await confirm(admin);
  await sees(page, "Welcome to Rookery");
});

test("the cluster's page plots the queued message, follows a drain, and leaves a node that is not ready", async () => {
  const page = await open((await shell("rookery console")).replace(origin(3), origin(2)));
  await sees(page.getByRole("figure", { name: "Queued messages" }).locator("figcaption"), /^[1-9]/);
  await press(row(page, "node-2"), "Drain");
  await confirm(page);
  await page.getByRole("progressbar", { name: "node-2 is drained" }).waitFor();
  await sees(page, "The console now uses");
  await press(row(page, "node-2"), "Undrain");
  await runCommand(page);
  await sees(card(page, "Health"), "3 of 3");
});

test("the cluster's page names the bottleneck and the broker that loads it", async () => {
  const page = await open();
  const warning = "demo/hello sends more publishes than the cluster can serve; the bottleneck is the disk of node-2";
  await page.route("**/cluster/status", async (route) => {
    const json = await (await route.fetch()).json();
    json.result.warnings = [warning];
    await route.fulfill({ json });
  });
  await sees(card(page, "Health"), warning);
  await page.unrouteAll({ behavior: "wait" });
});

test("the cluster's page draws the broken links and the moving replicas of a status", async () => {
  const page = await open();
  await page.route("**/cluster/status", async (route) => {
    const json = await (await route.fetch()).json();
    json.result.broken_links = [{ from: 3, to: 1, fault: "relayed" }];
    json.result.groups[1].voters = [1, 2];
    await route.fulfill({ json });
  });
  await sees(page.locator(".map .link.warn"), "relayed");
  await page.getByRole("progressbar", { name: "16 of 17" }).waitFor();
  await page.unrouteAll({ behavior: "wait" });
});
