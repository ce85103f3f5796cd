// An MQTT.js client of a hub. It reports and subscribes before the CONNACK has arrived. Argument: the URL with a token.
const console = require("node:console");
const { argv } = require("node:process");
const mqtt = require("mqtt");

const session = { clientId: "pump", clean: true, properties: { sessionExpiryInterval: 30 } };

mqtt
  .connect(argv[2], { protocolVersion: 5, ...session })
  .subscribe("orders", { qos: 1 }, (error) => console.log(error ?? "ready for orders"))
  .publish("reports", "on duty")
  .on("message", (group, payload) => console.log(`${group} <- ${payload}`));
