// MQTT.js with its default options and no error handler. Arguments: VERSION URL CLIENT-ID TOKEN.
const { argv } = require("node:process");
const mqtt = require("mqtt");

const [version, url, clientId, password] = argv.slice(2);

mqtt.connect(url, { protocolVersion: version === "5" ? 5 : 4, clientId, username: "anything", password });
