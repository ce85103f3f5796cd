// Calls subscribe and publish in MQTT.js before the CONNACK has arrived, and prints messages until it is killed.
const console = require("node:console");
const { env } = require("node:process");
const mqtt = require("mqtt");

const TOPIC = "roll/call";
const id = env.MQTT_CLIENT_ID;

mqtt
  .connect(env.MQTT_URL, { protocolVersion: 5, clientId: id, username: id, password: env.MQTT_TOKEN })
  .on("message", (topic, payload) => console.log(`${topic} <- ${payload}`))
  .subscribe(TOPIC)
  .publish(TOPIC, `${id} is here`);
