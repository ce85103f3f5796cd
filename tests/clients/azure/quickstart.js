// The code of Azure's quickstart "Publish/subscribe among MQTT clients". The test fills in the URL.
const mqtt = require('mqtt');
var client = mqtt.connect(`wss://<service_name>.webpubsub.azure.com/clients/mqtt/hubs/<hub_name>?access_token=<token>`,
        {
            clientId: "client1",
            protocolVersion: 5, // Use MQTT 5.0 protocol
            clean: true,
            properties: {
                sessionExpiryInterval: 30,
            },
        });

client.on("message", async (topic, payload, packet) => {
    console.log(topic, payload)
});

client.subscribe("group2", { qos: 1 }, (err, granted) => { console.log("subscribe", granted); })

client.publish("group1", "Hello World!")
