// The forms that change settings. Each must keep what the user has not touched.

import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { card, confirm, go, mqtt, open, origin, press, row, runCommand, sees, shell } from "./support.mjs";

const read = async (words) => JSON.parse(await shell(`rookery ${words} --output json`));
const follow = (within, name) => within.getByRole("link", { name, exact: true }).click();

async function change(within, button, values, finish = confirm) {
  await press(within, button);
  await finish(within.page?.() ?? within, values);
}

test("the rules and the destination of a bridge", async () => {
  await shell(`set -e; rookery broker create far; rookery broker create further
    rookery link create up --broker hello --to far --filter 'a b/#' --remote-prefix site/`);
  const page = await open();
  await go(page, "Bridges");
  await press(page, "Rules");
  assert.equal(await page.getByLabel("Rules", { exact: true }).inputValue(), '"a b/#" out 2 "" site/');
  await assert.rejects(confirm(page, { Rules: "c out 3" }), /needs the form/);
  const rules = { Rules: '"c d" in 1 "" x/\ne/#' };
  await confirm(page, rules);
  await sees(page, "2 rules");
  const byForm = (await read("link describe up --broker hello")).rules;
  await change(page, "Rules", { Rules: `${rules.Rules}\nf` }, runCommand);
  assert.deepEqual((await read("link describe up --broker hello")).rules.slice(0, 2), byForm);
  await change(page, "Destination", { Broker: "demo/further" });
  await sees(page, /3 rules.*further/);
});

test("accounts, ceilings and domains", async () => {
  const page = await open();
  await go(page, "Domains");
  await change(page, "New domain", { Domain: "iot.example.org" });
  await change(row(page, "iot.example.org"), "Remove", {}, runCommand);
  await sees(page, "None yet");
  await go(page, "Accounts");
  await change(page, "New account", { Name: "acme" });
  await change(row(page, "acme"), "Edit", { "Max namespaces": "731" });
  await sees(row(page, "acme"), /^731$/);
  for (const [title, tenant] of [
    ["Accounts", "acme"],
    ["Namespaces", "demo"],
  ]) {
    await go(page, title);
    await follow(row(page, tenant), "Ceilings");
    await change(page, "New ceiling", { Limit: "queued_bytes", Value: "64MiB" });
    await change(row(page, /64(\.0)? MiB/), "Edit", { Value: "32MiB" }, runCommand);
    await change(row(page, /32(\.0)? MiB/), "Remove");
    await sees(page, "None yet");
  }
});

test("external authentication, certificates and signing keys", async () => {
  const page = await open();
  await go(page, "Authentication");
  const external = card(page, "External authentication");
  const key = generateKeyPairSync("ed25519").publicKey.export({ format: "jwk" });
  const keys = { "Key set": JSON.stringify({ keys: [key] }) };
  await change(external, "Use JWT", { ...keys, Issuers: "one\ntwo", "Client ID claim": "", Publish: "a/#" });
  const before = await read("broker login hello");
  assert.deepEqual([before.issuer, before.other_issuers, before.client_id_claim], ["one", ["two"], ""]);
  await change(external, "Edit", { ...keys, Audience: "fleet" });
  assert.deepEqual(await read("broker login hello"), { ...before, audience: "fleet" });
  await change(external, "Use HTTP", { URL: `${origin(1)}/check`, Headers: "X-Key: secret" }, runCommand);
  await sees(external, "x-key");
  await change(external, "Edit", { Headers: "none" });
  assert.deepEqual((await read("broker login hello")).headers, []);
  await change(external, "Disable");
  await sees(external, "It is off");

  await press(card(page, "Client certificates"), "Edit");
  await page.getByLabel("Type", { exact: true }).selectOption("MTLS_OR_TOKEN");
  await confirm(page, { CA: "own" });
  await sees(page, "MTLS_OR_TOKEN");
  await change(page, "Rotate", { Overlap: "1" });
  await change(row(page, "retired"), "Remove");
  await row(page, "retired").waitFor({ state: "detached" });
});

test("the views of an ingest", async () => {
  await shell("rookery ingest create lake --broker hello");
  const Definition = readFileSync(new URL("../../../docs/examples/temperature_readings.yaml", import.meta.url), "utf8");
  const page = await open();
  await go(page, "Ingests");
  await follow(page, "Keys and views");
  await change(page, "New view", { Definition });
  await change(card(page, "Views of lake"), "Remove", {}, runCommand);
  await sees(page, "No views yet");
});

test("the queue of a shared subscription is among the largest, and can be purged", async () => {
  await shell("rookery user create worker --broker hello --password secret");
  const login = { username: "worker", password: "secret" };
  const member = await mqtt(1, { ...login, clean: false, clientId: "w", properties: { sessionExpiryInterval: 600 } });
  await member.subscribeAsync("$share/pool/jobs/#", { qos: 1 });
  await member.endAsync();
  await (await mqtt(1, login)).publishAsync("jobs/1", "x", { qos: 1 });
  const page = await open();
  await go(page, "Overview");
  await follow(card(page, "Largest queues"), "$share/pool/jobs/#");
  await change(page, "Purge");
  await sees(page, "No messages wait");
});
