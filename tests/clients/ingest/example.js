// Sends one reading to an ingest with MQTT.js over a secure WebSocket. Usage: example.js KEY HOST PORT
const https = require("node:https");
const mqtt = require("mqtt");

const [key, host, port] = process.argv.slice(2);
const client = mqtt.connect(`wss://${host}:${port}/mqtt`, {
  username: "my-device",
  password: key,
  reconnectPeriod: 0,
  wsOptions: { agent: new https.Agent({ ALPNProtocols: ["http/1.1"] }) },
});
client.on("connect", async () => {
  await client.publishAsync("sensors/node/temperature", JSON.stringify({ device_id: "node", temp: 22.5 }), { qos: 1 });
  client.end();
});
