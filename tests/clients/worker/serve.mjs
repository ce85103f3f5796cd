// Serves the Worker in stamp.mjs as Cloudflare's platform does, and prints its URL.
import { createServer } from "node:http";
import worker from "./stamp.mjs";

const server = createServer({ keepAliveTimeout: 90_000 }, async (incoming, outgoing) => {
  const body = Buffer.concat(await incoming.toArray());
  const request = new Request("http://worker", { method: "POST", headers: incoming.headers, body });
  const response = await worker.fetch(request, process.env, {});
  outgoing.writeHead(response.status, Object.fromEntries(response.headers));
  outgoing.end(await response.text());
});
server.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${server.address().port}`));
