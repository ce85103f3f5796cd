// Every call of the service SDK for JavaScript, at another node than its clients.
const assert = require("node:assert/strict");
const { test } = require("node:test");
const { odata } = require("@azure/web-pubsub");
const { hub, node } = require("./support.js");

test("the REST API", async (t) => {
  const made = await hub(t, "service");
  const [service, room] = [made.service(1), made.service(1).group("a/b c")];
  const [a, b] = [await made.json(2, { userId: "o'neil", roles: [] }), await made.json(3, { userId: "b" })];
  const m = await made.device(3, { userId: "b" }, { clientId: "m", protocolVersion: 4 });
  /** What each client has got since the last time. A message to all marks the end. */
  const got = async () => {
    await service.sendToAll("end");
    const drain = async (next, all = []) => ((await next().then((it) => all.push(it) && it)) === "end" ? all.slice(0, -1) : drain(next, all));
    const frames = (ws) => drain(async () => (await ws.frames.next()).data);
    return Promise.all([frames(a), frames(b), drain(async () => JSON.parse((await m.messages.next()).text))]);
  };
  const members = async (options) => {
    const all = [];
    for await (const page of (await room.listConnections(options)).byPage()) all.push(page.map((it) => it.connectionId));
    return all;
  };

  assert.equal((await fetch(`http://${node(2).ws}/api/health`, { method: "HEAD" })).status, 200);
  await service.sendToAll(1, { excludedConnections: [a.id, "m"] });
  await service.sendToUser("b", 2);
  await service.sendToConnection(a.id, 3, { messageTtlSeconds: 5 });
  await service.sendToAll(4, { filter: odata`userId eq ${"o'neil"} or connectionId eq 'm'` });
  await service.sendToUser("nobody", 5);
  assert.deepEqual(await got(), [[3, 4], [1, 2], [2, 4]]);
  await service.sendToConnection(a.id, "text", { contentType: "text/plain" });
  await service.sendToConnection(a.id, Buffer.from([0, 1]));
  assert.deepEqual(await a.frames.next(), { type: "message", from: "server", dataType: "text", data: "text" });
  assert.deepEqual(await a.frames.next(), { type: "message", from: "server", dataType: "binary", data: "AAE=" });

  assert.equal(await service.groupExists("a/b c"), false);
  await room.addConnection(a.id);
  await room.addUser("b");
  await assert.rejects(room.addConnection("nobody"), { statusCode: 404 });
  const ids = [a.id, b.id, "m"].sort();
  assert.deepEqual([await members({ maxPageSize: 2 }), await members({ top: 1 })], [[ids.slice(0, 2), ["m"]], [[ids[0]]]]);
  await room.sendToAll(1);
  await room.sendToAll(2, { excludedConnections: [b.id] });
  await room.removeConnection(a.id);
  await service.addConnectionsToGroups(["x", "y"], "userId ne 'b'");
  await service.sendToAll(3, { filter: "'y' in groups" });
  await room.sendToAll(4);
  assert.deepEqual(await got(), [[1, 2, 3], [1, 4], [1, 2, 4]]);
  await service.removeConnectionsFromGroups(["x"], "true");
  assert.deepEqual([await service.groupExists("x"), await service.groupExists("y")], [false, true]);
  await service.removeConnectionFromAllGroups(a.id);
  await service.removeUserFromAllGroups("b");
  await room.removeUser("b");
  await room.sendToAll(5);
  assert.deepEqual([await got(), await service.groupExists("y")], [[[], [], []], false]);

  const target = { targetName: "g" };
  await service.grantPermission(a.id, "sendToGroup", target);
  await service.revokePermission(b.id, "sendToGroup", target);
  const may = async (ws) => [await service.hasPermission(ws.id, "sendToGroup", target), await ws.ask({ type: "sendToGroup", group: "g", data: 1 })];
  assert.deepEqual([await may(a), await may(b)], [[true, "ok"], [false, "Forbidden"]]);
  await assert.rejects(service.sendToAll(1, { filter: "userId eq" }), { statusCode: 400, code: "Error.BadRequest" });
  await assert.rejects(service.sendToAll(Buffer.alloc(2 ** 20 + 1)), { statusCode: 413 });

  await service.closeUserConnections("b", { reason: "bye" });
  assert.deepEqual([await b.closed, await b.frames.next()], [[1000, "bye"], { type: "system", event: "disconnected", message: "bye" }]);
  await m.closed;
  assert.deepEqual([await service.userExists("b"), await service.connectionExists(a.id)], [false, true]);
  const c = await made.json(1, { groups: ["a/b c"] });
  await room.closeAllConnections();
  assert.deepEqual([await c.closed, await service.connectionExists(a.id)], [[1000, "Closed by REST API."], true]);
  await service.closeAllConnections();
  await a.closed;
});
