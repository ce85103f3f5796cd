// MQTT.js publishes far beyond the server's Receive Maximum, to its own session. Arguments: URL CLIENT-ID TOKEN.
const assert = require("node:assert/strict");
const { on } = require("node:events");
const { argv } = require("node:process");
const mqtt = require("mqtt");

const [url, clientId, password] = argv.slice(2);
const PAYLOADS = Array.from({ length: 1000 }, (_, n) => String(n));

async function main() {
  const properties = { sessionExpiryInterval: 60 };
  const client = await mqtt.connectAsync(url, { protocolVersion: 5, clientId, username: "any", password, properties });
  client.on("offline", () => assert.fail("the server ended the connection"));
  const messages = on(client, "message");
  await client.subscribeAsync("rows", { qos: 2 });
  for (const qos of [1, 2]) {
    await Promise.all(PAYLOADS.map((payload) => client.publishAsync("rows", payload, { qos })));
    for (const payload of PAYLOADS) assert.equal(String((await messages.next()).value[1]), payload);
  }
  await client.endAsync();
}

main();
