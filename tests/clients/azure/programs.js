// Runs two MQTT clients and Azure's SDKs for Python over TLS. ROOKERY_PYTHON is a Python that has the packages.
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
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

test("MQTT.js and paho-mqtt, with a token in the URL", async (t) => {
  const made = await hub(t, "plant");
  const reader = await made.json(1, { groups: ["reports"] });
  const roles = ["--role", "webpubsub.sendToGroup.reports", "--role", "webpubsub.joinLeaveGroup.orders"];
  const { token } = await rookery("hub", "token", "plant", "--client-protocol", "mqtt", ...roles);
  const url = (id) => `wss://${node(id).wss}/clients/mqtt/hubs/plant?access_token=${token}`;
  const devices = [
    start(t, process.execPath, `${__dirname}/device.cjs`, url(2)),
    start(t, process.env.ROOKERY_PYTHON, `${__dirname}/device.py`, url(3)),
  ];
  for (const prints of devices) {
    await prints("ready for orders");
    assert.equal(atob((await reader.frames.next()).data), "on duty");
  }
  await made.service(1).group("orders").sendToAll("stop", { contentType: "text/plain" });
  for (const prints of devices) await prints("orders <- stop");
});

test("the SDKs for Python", async (t) => {
  const made = await hub(t, "python");
  const secure = (id) => made.connection_string.replace(`http://${node(1).ws}`, `https://${node(id).wss}`);
  await start(t, process.env.ROOKERY_PYTHON, `${__dirname}/sdk.py`, "python", secure(1), secure(2))("done");
});
