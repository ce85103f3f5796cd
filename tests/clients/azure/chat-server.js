// The server of a chat, written for Azure with its public packages. It knows nothing but a connection string.
const { WebPubSubServiceClient } = require("@azure/web-pubsub");
const { WebPubSubEventHandler } = require("@azure/web-pubsub-express");
const express = require("express");

module.exports = function chat(connectionString) {
  const service = new WebPubSubServiceClient(connectionString, "sample_chat", { allowInsecureConnection: true });
  const handler = new WebPubSubEventHandler("sample_chat", {
    path: "/eventhandler",
    allowedEndpoints: [service.endpoint],
    handleConnect(request, response) {
      const roles = ["webpubsub.sendToGroup.lobby", "webpubsub.joinLeaveGroups.room-*"];
      if (request.context.clientProtocol === "mqtt") {
        if (Buffer.from(request.mqtt.password ?? "", "base64").toString() !== "open sesame") return response.fail(401, "wrong password");
        return response.success({ userId: request.mqtt.username, groups: ["lobby"], roles });
      }
      if (request.context.userId === "mallory") return response.fail(401, "banned");
      response.setState("said", 0);
      response.success({ groups: ["lobby"], roles });
    },
    onConnected: (request) => service.group("lobby").sendToAll({ joined: request.context.userId }),
    onDisconnected: (request) => service.group("lobby").sendToAll({ left: request.context.userId }),
    async handleUserEvent(request, response) {
      const { userId, states, eventName } = request.context;
      if (eventName !== "whisper") return response.fail(400, "no such event");
      await service.sendToUser(request.data.to, { from: userId, text: request.data.text });
      const said = (states.said ?? 0) + 1;
      response.setState("said", said);
      response.success(JSON.stringify({ said }), "json");
    },
  });
  return express()
    .use(handler.getMiddleware())
    .get("/negotiate", async ({ query }, response) => {
      response.json(await service.getClientAccessToken({ userId: query.id, clientProtocol: query.protocol }));
    });
};
