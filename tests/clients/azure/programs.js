// Runs Azure's quickstarts and the SDKs for Python over TLS. ROOKERY_PYTHON is a Python that has the packages.
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { test } = require("node:test");
const { Inbox, dev, hub, node, rookery } = require("./support.js");

/** Starts a program that trusts the cluster's authority. Returns a function that waits for a line of its output. */
function start(t, program, ...words) {
  const trust = Object.fromEntries(["NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"].map((name) => [name, dev.ca]));
  const child = spawn(program, words, { env: { ...process.env, ...trust, PYTHONUNBUFFERED: "1" }, stdio: ["ignore", "pipe", "inherit"] });
  const lines = new Inbox();
  createInterface(child.stdout).on("line", lines.put).on("close", () => lines.put(null));
  t.after(() => child.kill());
  return async (wanted) => assert.ok(await lines.find((line) => line === null || line.includes(wanted)), `no line with ${wanted}`);
}

test("the quickstarts", async (t) => {
  const made = await hub(t, "quickstart");
  const reader = await made.json(1, { groups: ["group1"] });
  const roles = ["--role", "webpubsub.sendToGroup.group1", "--role", "webpubsub.joinLeaveGroup.group2"];
  const { token } = await rookery("hub", "token", "quickstart", "--client-protocol", "mqtt", ...roles);
  const source = (name, host) =>
    readFileSync(`${__dirname}/${name}`, "utf8").replace("<service_name>.webpubsub.azure.com", host).replace("<hub_name>", "quickstart").replace("<token>", token);
  const [host, port] = node(3).wss.split(":");
  const javascript = start(t, process.execPath, "-e", source("quickstart.js", node(2).wss));
  const python = start(t, process.env.ROOKERY_PYTHON, "-W", "ignore", "-c", source("quickstart.py", host).replace("443\n", `${port}\n`));
  await Promise.all([javascript("subscribe"), python("Received SUBACK")]);
  for (const _ of [javascript, python]) assert.equal(atob((await reader.frames.next()).data), "Hello World!");
  await made.service(1).group("group2").sendToAll("hi", { contentType: "text/plain" });
  await Promise.all([javascript("group2 <Buffer 68 69>"), python("group2 b'hi'")]);
});

test("the SDKs for Python", async (t) => {
  const made = await hub(t, "python");
  const secure = (id) => made.connection_string.replace(`http://${node(1).ws}`, `https://${node(id).wss}`);
  await start(t, process.env.ROOKERY_PYTHON, `${__dirname}/sdk.py`, "python", secure(1), secure(2))("done");
});
