// What a person does who has started `rookery dev`, and reads no manual.

import assert from "node:assert/strict";
import { test } from "node:test";
import { apiToken, card, go, info, mqtt, open, press, requested, row, sees, shell } from "./support.mjs";

test("the link leads to a message, a dead node and the reason of a refusal", async () => {
  const page = await open(info.console);
  await sees(card(page, "Health"), "3 of 3");
  assert.equal(new URL(page.url()).hash, "");

  await go(page, "Try a client");
  await press(page, "Connect with a new credential");
  await sees(page, `Connected to ws://${info.nodes[0].ws}`);
  await press(page, "Subscribe");
  await sees(page, "Unsubscribe");
  await press(page, "Publish");
  await sees(card(page, "Received"), '"temperature": 21.5');

  await go(page, "Topics");
  await page.getByRole("treeitem", { name: /world.*21\.5/ }).click();
  await sees(page.getByRole("figure", { name: "temperature" }), "21.5");
  await sees(card(page, "Selected topic").getByRole("row"), "node-1");

  // This node has served the page, and has its MQTT client.
  await go(page, "Cluster");
  await shell("rookery dev kill 1 --data-dir .");
  await sees(page, /The console now uses node-[23]/);
  await sees(row(page, "node-1"), "down");
  await sees(card(page, "Health").locator(".notice"), "node-1");
  assert.equal(await page.locator(".map .node.bad").count(), 1);

  await go(page, "Try a client");
  await sees(page, new RegExp(`Connected to ws://(${info.nodes[1].ws}|${info.nodes[2].ws})`));
  await page.getByLabel("Payload").fill("after the kill");
  await press(page, "Publish");
  await sees(card(page, "Received"), "after the kill");

  await shell("rookery user create ann --password right --broker hello");
  await assert.rejects(mqtt(3, { clientId: "till-7", username: "ann", password: "wrong" }));
  await go(page, "Refusals");
  await sees(row(page, "till-7").locator("b"), /password/i);

  await go(page, "Cluster");
  await shell("rookery dev kill 3 --data-dir .");
  await sees(row(page, "node-2"), "no majority");
  assert.doesNotMatch(await card(page, "Health").innerText(), /Tolerates/);
  await press(page, "Sign out");
  await sees(page, "Welcome to Rookery");

  const hosts = info.nodes.map((node) => node.rest);
  assert.deepEqual(
    requested.filter((url) => url.includes(apiToken) || !hosts.includes(new URL(url).host)),
    [],
  );
  assert.deepEqual(await page.context().storageState(), { cookies: [], origins: [] });
});
