// A browser, the command line and MQTT clients for the cluster of `rookery dev` in DEV_DIR.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { X509Certificate, hash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, afterEach } from "node:test";
import { promisify } from "node:util";

// Unlike `import`, it looks in NODE_PATH.
const require = createRequire(import.meta.url);
const { PROGRAM, DEV_DIR, TRUSTED_CERTIFICATE, CHROMIUM = "/usr/bin/chromium-headless-shell" } = process.env;
const DEADLINE_MS = 40_000;

export const info = JSON.parse(readFileSync(`${DEV_DIR}/dev.json`, "utf8"));
export const apiToken = readFileSync(info.api_token_file, "utf8").trim();
export const origin = (node) => `http://${info.nodes[node - 1].rest}`;
/** The URLs of all requests of all pages. */
export const requested = [];

const args = ["--disable-gpu"];
if (TRUSTED_CERTIFICATE) {
  // The browser accepts this key, and still refuses certificates from the cluster's CA.
  const key = new X509Certificate(readFileSync(TRUSTED_CERTIFICATE)).publicKey.export({ type: "spki", format: "der" });
  args.push(`--ignore-certificate-errors-spki-list=${hash("sha256", key, "base64")}`);
}
const browser = await require("playwright-core").chromium.launch({ executablePath: CHROMIUM, args });
const clients = [];
const faults = [];

afterEach(async () => {
  clients.splice(0).forEach((client) => client.end(true));
  await Promise.all(browser.contexts().map((context) => context.close()));
  assert.deepEqual(faults.splice(0), []);
});
after(() => browser.close());

/** Runs a line in a shell in which `rookery` finds the last node. */
export async function shell(line) {
  const env = {
    PATH: process.env.PATH,
    PROGRAM,
    ROOKERY_ENDPOINT: `http://${info.nodes.at(-1).grpc}`,
    ROOKERY_API_TOKEN_FILE: info.api_token_file,
  };
  const script = `rookery() { "$PROGRAM" "$@" < /dev/null; }; ${line}`;
  return (
    await promisify(execFile)("bash", ["--norc", "-c", script], { env, cwd: DEV_DIR, timeout: DEADLINE_MS })
  ).stdout.trim();
}

export async function mqtt(node, options) {
  const client = await require("mqtt").connectAsync(`mqtt://${info.nodes[node - 1].mqtt}`, {
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  });
  clients.push(client);
  return client;
}

/** A new tab. An exception in it fails the test, and so does a breach of its content security policy. */
export async function open(url = info.console, options = {}) {
  const page = await browser.newPage(options);
  page.setDefaultTimeout(DEADLINE_MS);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (line) => line.text().includes("Content Security Policy") && faults.push(line.text()));
  page.on("request", (request) => requested.push(request.url()));
  await page.goto(url);
  return page;
}

export async function go(page, name) {
  await page.getByRole("navigation").getByRole("link", { name, exact: true }).click();
  await page.getByRole("heading", { name, level: 1 }).waitFor();
}

export const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
export const card = (page, name) => page.getByRole("region", { name, exact: true });
export const row = (page, hasText) => page.getByRole("row").filter({ hasText });

export async function sees(within, text) {
  await within
    .getByText(text)
    .first()
    .waitFor()
    .catch(async (cause) => {
      throw new Error(`no ${text} in:\n${await (within.page?.() ?? within).innerText("body")}`, { cause });
    });
}

export async function fill(within, values) {
  for (const [label, value] of Object.entries(values)) {
    const field = within.getByLabel(label, { exact: true });
    await (typeof value === "boolean" ? field.setChecked(value) : field.fill(value));
  }
}

export async function confirm(page, values = {}) {
  const dialog = page.getByRole("dialog");
  await fill(dialog, values);
  await dialog.locator(".primary, .danger").click();
  await page.waitForFunction(() => !document.querySelector("dialog [aria-busy]"));
  assert.deepEqual(await dialog.locator(".notice.bad").allInnerTexts(), []);
  const secrets = await dialog.locator("pre").allInnerTexts();
  await page.keyboard.press("Escape");
  return secrets;
}

/** As when the user returns from a terminal, which saves the wait for the next reading. */
export const comeBack = (page) => page.evaluate(() => dispatchEvent(new Event("visibilitychange")));

export async function runCommand(page, values = {}) {
  await fill(page.getByRole("dialog"), values);
  await shell(`echo ${values.Password} > FILE; ${await page.getByRole("dialog").locator("pre").innerText()}`);
  await press(page, "Cancel");
  await comeBack(page);
}
