// An on-publish hook in the form of a Cloudflare Worker. It stamps the payloads below `parcels/`.
import { isValidBrokerRequest } from "@cloudflare/pubsub";

const { Response } = globalThis;

function stamp(message) {
  return message.topic.startsWith("parcels/") ? { ...message, payload: `stamped: ${message.payload}` } : message;
}

export default {
  async fetch(request, { BROKER_PUBLIC_KEYS }) {
    const isSigned = await isValidBrokerRequest(request, BROKER_PUBLIC_KEYS);
    if (!isSigned) return new Response(null, { status: 403 });
    const batch = await request.json();
    return new Response(JSON.stringify(batch.map(stamp)));
  },
};
