// The measurement of scripts/bench-console.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CONNECT, PUBLISH, SUBSCRIBE, packet, string } from "../../../server/admin/console/try/packets.js";
import { apiToken, go, info, open, origin, sees } from "./support.mjs";

const [PAIRS, TOPICS, ROUNDS, ROUND_MS] = [4, 100_000, Number(process.argv[2]), 4000];
const [node] = info.nodes;
/** All topics are in one branch, which is the worst case for the page. */
const messages = Array.from({ length: TOPICS }, (_, device) =>
  packet(PUBLISH, 0, string(`fleet/device-${device}/${device % PAIRS}`), Buffer.from(`{"level":${device}}`.padEnd(64))),
);
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

async function client(id, signal) {
  const socket = connect(node.mqtt.split(":")[1], "127.0.0.1");
  signal.addEventListener("abort", () => socket.destroy());
  socket.write(packet(CONNECT, 0, string("MQTT"), [4, 2, 0, 0], string(id)));
  await once(socket, "data");
  return socket.resume();
}

/** A subscriber, and a publisher that sends as fast as the node reads. */
async function pair(number, signal) {
  const [from, to] = [await client(`from-${number}`, signal), await client(`to-${number}`, signal)];
  to.write(packet(SUBSCRIBE, 2, [0, 1], string(`fleet/+/${number}`), [0]));
  const all = Buffer.concat(messages.filter((_, device) => device % PAIRS === number));
  const send = (error) => error || from.write(all, (failed) => setImmediate(send, failed));
  send();
}

async function reading() {
  const answer = await fetch(`${origin(1)}/client/v4/accounts/${info.account}/pubsub/counters`, {
    headers: { authorization: `Bearer ${apiToken}` },
  });
  const [user, system] = readFileSync(`/proc/${node.pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11).map(Number);
  return { micros: (user + system) * 10_000, ...(await answer.json()).result.counters[0] };
}

async function microsForMessage() {
  const [before, , after] = [await reading(), await sleep(ROUND_MS), await reading()];
  return (after.micros - before.micros) / (after.received - before.received);
}

/** From the mouse's event to the end of the next frame. */
async function clickMs(page, index) {
  await page.evaluate(() => {
    window.answered = new Promise((resolve) => {
      const painted = (event) =>
        requestAnimationFrame(() => setTimeout(() => resolve(performance.now() - event.timeStamp)));
      addEventListener("click", painted, { once: true });
    });
  });
  await page.getByRole("treeitem").nth(index).click();
  return page.evaluate(() => window.answered);
}

test("the tree at full load", async ({ signal }) => {
  const page = await open();
  await go(page, "Topics");
  await sees(page, "Waiting for messages");
  // A sample misses none of so few messages, so the tree is complete before the load begins.
  const filler = await client("filler", signal);
  for (let sent = 2500; sent <= TOPICS; sent += 2500) {
    filler.write(Buffer.concat(messages.slice(sent - 2500, sent)));
    await sees(page, `${sent.toLocaleString("en")} topics,`);
  }
  for (let number = 0; number < PAIRS; number++) await pair(number, signal);

  const [closed, tree, selected, clicks] = [[], [], [], []];
  for (let round = 0; round < ROUNDS; round++) {
    await go(page, "API tokens");
    closed.push(await microsForMessage());
    await go(page, "Topics");
    tree.push((await microsForMessage()) / closed[round]);
    // Row 0 folds or unfolds all topics, row 1 is a device, and row 2 its topic.
    for (const index of [0, 0, 1, 1, 0, 0, 1, 1]) clicks.push(await clickMs(page, index));
    await page.keyboard.press("ArrowRight");
    clicks.push(await clickMs(page, 2));
    selected.push((await microsForMessage()) / closed[round]);
  }
  const spread = (all, digits) =>
    `median ${median(all).toFixed(digits)}, ${Math.min(...all).toFixed(digits)} to ${Math.max(...all).toFixed(digits)}`;
  const { received, sent } = await reading();
  console.log(`delivered: ${Math.round((100 * sent) / received)}%`);
  console.log(`CPU time for a message without the tree, µs: ${spread(closed, 2)}`);
  console.log(`with the tree, as a ratio: ${spread(tree, 2)}`);
  console.log(`with a selected topic too: ${spread(selected, 2)}`);
  console.log(`${clicks.length} clicks, ms: ${spread(clicks, 0)}; ${clicks.filter((ms) => ms > 100).length} above 100`);
});
