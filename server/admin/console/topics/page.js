// The live tree of a broker's topics.

import { call } from "../api.js";
import { h, replace } from "../dom.js";
import { count, short, whole } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { absent, card, form, input, muted, notice, row } from "../widgets.js";
import { details, summary } from "./detail.js";
import { SAMPLE_EVERY_MS, retainedScanner, treeFor, treeSampler } from "./feed.js";
import { TreeList } from "./list.js";
import { MAX_ENTRIES } from "./tree.js";

/** @import {Scope, Visit} from "../session.js" */

/** The nodes are asked about a topic once it has been selected for this long, not about each one that the cursor passes. */
const SETTLE_MS = 250;

/** @param {Scope} scope */
function publishing(scope) {
  return action("Publish a message", "publishMessage", {
    title: "Publish a message",
    request: scope,
    command: inBroker(scope, "pub"),
    fields: [
      { name: "topic", flag: "", initial: "hello/world", hint: "" },
      { name: "payload", flag: "", kind: "text", initial: '{"temperature": 21.5}' },
      { name: "qos", label: "QoS", initial: 1, required: true, hint: "" },
      "retain",
    ],
    send: (request) => call("publishMessage", request, Reflect.get(request, "payload")),
  });
}

/** @param {Visit} visit */
export function topicsPage({ scope, query, signal }) {
  const filter = query.get("filter") ?? "";
  const tree = treeFor(scope, filter);
  const hint = h("p", { class: "empty" }, "Select a topic to see its value and its subscribers.");
  const side = h("section", { class: "card stack", "aria-label": "Selected topic" }, hint);
  let selection = new AbortController();
  signal.addEventListener("abort", () => selection.abort());
  const list = new TreeList(tree, (entry) => {
    selection.abort();
    const { signal } = (selection = new AbortController());
    const title = h("h2", {}, entry.path);
    replace(side, title, summary(tree, entry));
    setTimeout(() => signal.aborted || replace(side, title, details(scope, tree, entry, signal)), SETTLE_MS);
  });

  const [read, scan] = [treeSampler(scope, filter, signal), retainedScanner(scope, filter, signal)];
  const totals = live(signal, SAMPLE_EVERY_MS, async () => {
    const sample = await read();
    list.changed();
    const estimate = !sample.exact && ". Estimated from a sample: a narrower filter shows more.";
    return [
      tree.root.topics === 0
        ? h("p", { class: "empty" }, "Waiting for messages. A topic appears when it gets one, or has a retained one.")
        : muted(`${count(tree.root.topics, "topic")}, ${short(tree.rate(tree.root))} messages a second`, estimate),
      absent(sample.absent),
      tree.isFull &&
        notice("warn", `The tree is full at ${whole(MAX_ENTRIES)} entries. Use a filter to see other topics.`),
    ];
  });
  const scanning = live(signal, 5000, () => scan().then(() => void list.changed()), []);
  const wanted = input({
    type: "search",
    value: filter,
    placeholder: "Filter, such as site/+/status",
    "aria-label": "Topic filter",
  });
  const search = form(
    () => location.assign(href("topics", { filter: wanted.value })),
    row(wanted, h("button", {}, "Apply")),
  );
  return h(
    "div",
    { class: "columns" },
    card("Live topics", publishing(scope), search, totals, scanning, list.element),
    side,
  );
}
