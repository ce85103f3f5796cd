// Runs in the page of run.js, which has loaded MQTT.js. It must not use anything else from this file.
module.exports = async function watch({ url, token, filter }) {
  const { console, mqtt } = globalThis;
  const login = { clientId: "", username: "ignored", password: token };
  const client = await mqtt.connectAsync(url, { ...login, protocolVersion: 5, reconnectPeriod: 0 });
  client.on("message", (topic, payload) => console.log(`${topic} <- ${payload}`));
  await client.subscribeAsync(filter);
  console.log(`watching ${filter}`);
};
