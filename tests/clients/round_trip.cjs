// Sends a message to itself with MQTT.js, prints it and exits. The client ID is empty, so the node takes it from the token.
const console = require("node:console");
const { once } = require("node:events");
const { env } = require("node:process");
const mqtt = require("mqtt");

async function roundTrip(text) {
  const login = { clientId: "", username: "ignored", password: env.MQTT_TOKEN };
  const client = await mqtt.connectAsync(env.MQTT_URL, { ...login, protocolVersion: 5, clean: true }, false);
  await client.subscribeAsync(env.MQTT_TOPIC);
  const arrival = once(client, "message");
  await client.publishAsync(env.MQTT_TOPIC, text);
  const [topic, payload] = await arrival;
  await client.endAsync();
  return `${topic} <- ${payload}`;
}

roundTrip("there and back").then(console.log);
