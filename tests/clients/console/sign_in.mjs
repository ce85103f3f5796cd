// Single sign-on with a real provider, in the console and with `rookery login`. The tests run in this order.

import assert from "node:assert/strict";
import { test } from "node:test";
import { logInAs, signInAs, startBalancer, startProvider } from "./sso.mjs";
import { card, comeBack, confirm, fill, go, mqtt, open, origin, press, row, sees, shell } from "./support.mjs";

const balanced = await startBalancer("/tools/mqtt");
const secure = `https://console.localhost:${new URL(origin(1)).port}/console/`;
const issuer = await startProvider([balanced, secure]);
await shell(`set -e
  rookery sso set --issuer ${issuer}/ --client-id rookery
  rookery sso grant ops --role admin --scope '*'
  rookery broker create neighbour`);

const menu = (page) => page.getByRole("navigation");
const follow = (within, name) => within.getByRole("link", { name, exact: true }).first().click();
const tokenNames = async () => JSON.parse(await shell("rookery token list --output json")).map((it) => it.name);

test("the form of the provider keeps the settings that are not changed", async () => {
  const stored = async () => JSON.parse(await shell("rookery sso describe --output json"));
  const before = await stored();
  const page = await signInAs(await open(secure), "ann");
  await go(page, "Single sign-on");
  await press(card(page, "Provider"), "Edit");
  await confirm(page, { "Session (seconds)": "7200" });
  assert.deepEqual(await stored(), { ...before, session_s: 7200 });
  await shell("rookery token revoke ann@example.com");
});

test("over her own certificate, an operator signs in, sees a queue grow, finds its user, and purges it", async () => {
  await shell("rookery user create meters --broker hello --password secret");
  const login = { username: "meters", password: "secret" };
  const meter = await mqtt(2, {
    ...login,
    clientId: "meter-7",
    clean: false,
    properties: { sessionExpiryInterval: 600 },
  });
  await meter.subscribeAsync("firmware", { qos: 1 });
  await meter.endAsync();
  const office = await mqtt(3, login);

  const page = await signInAs(await open(secure), "ann");
  for (const total of [/^40(\.\d)? KiB/, /^80(\.\d)? KiB/]) {
    await sees(menu(page), "ann@example.com");
    await office.publishAsync("firmware", Buffer.alloc(40 << 10), { qos: 1 });
    await comeBack(page);
    await sees(page.getByRole("figure", { name: "Queued bytes" }).locator("figcaption"), total);
  }
  await follow(page, "Queued bytes");
  await follow(card(page, "Usage by broker"), "demo/hello");
  await follow(card(page, "Largest queues"), "meter-7");
  await sees(card(page, "meter-7"), "meters");
  await follow(card(page, "meter-7"), "Messages");
  await press(page, "Purge");
  await confirm(page);
  await sees(page, "No messages wait");
  await go(page, "Audit log");
  await sees(row(page, "purge backlog"), "ann@example.com");

  await shell("rookery token revoke ann@example.com");
  await sees(page, "Sign in with SSO");
});

test("an operator signs in behind a load balancer, and the audit log names her", async () => {
  const page = await signInAs(await open(`${balanced}#/sso`), "ann");
  await press(page, "Grant a role");
  assert.equal(page.url(), `${balanced}#/sso`);
  await fill(page.getByRole("dialog"), { Group: "hello-team", Scope: "demo/hello" });
  await page.getByLabel("Role", { exact: true }).selectOption("user");
  await press(page, "Grant");
  await sees(row(page, "hello-team"), "demo/hello");
  await go(page, "Audit log");
  await sees(row(page, "role=user, scope=demo/hello"), "ann@example.com");
  await press(page, "Sign out");
  await sees(page, "Sign in with SSO");
  assert.ok(!(await tokenNames()).includes("ann@example.com"));
});

test("with the role for one broker, the console shows no other", async () => {
  const page = await signInAs(await open(balanced), "ann");
  await press(page, "Switch role");
  await press(page, "user of demo/hello");
  await logInAs(page, "ann");
  await sees(menu(page), "user of demo/hello");
  await go(page, "Brokers");
  await sees(page.getByRole("table"), "hello");
  assert.doesNotMatch(await page.innerText("body"), /neighbour/);
});

test("a refused sign-in says why", async () => {
  const page = await signInAs(await open(balanced), "nobody");
  await sees(page, "The provider refused the sign-in: access_denied");
  await sees(await signInAs(page, "eve"), "no role for eve@example.com: none of their groups has one (sales)");
  await page.goto(`${balanced}?code=x&state=y`);
  await sees(page, "This tab has not begun that sign-in");
});

test("rookery login keeps a session until rookery logout", async () => {
  const asBob = (line) => shell(`unset ROOKERY_API_TOKEN_FILE; export XDG_CONFIG_HOME=$PWD/bob; ${line}`);
  await shell(`mkfifo url; printf '#!/bin/sh\\necho "$1" > url' > browser; chmod +x browser`);
  const inBrowser = async () => logInAs(await open(await shell("cat url")), "bob");
  const [said] = await Promise.all([asBob("BROWSER=./browser rookery login --port 0"), inBrowser()]);
  assert.match(said, /^signed in as bob@example.com, user of demo\/hello, until /);
  const brokers = JSON.parse(await asBob("unset ROOKERY_ENDPOINT; rookery broker list --output json"));
  assert.deepEqual(
    brokers.map((it) => it.name),
    ["hello"],
  );
  await asBob("rookery logout");
  assert.ok(!(await tokenNames()).includes("bob@example.com"));
});

test("a link from the data directory names its person", async () => {
  await sees(menu(await open(await shell("USER=carol rookery console --data-dir node-2"))), "carol");
});
