// The steps of the messages of one client or topic.

import { call } from "../api.js";
import { h, replace } from "../dom.js";
import { count, time } from "../format.js";
import { commandLine, inBroker } from "../forms/command.js";
import { live } from "../poll.js";
import {
  absent,
  badge,
  button,
  card,
  copyable,
  form,
  input,
  labelled,
  mono,
  notice,
  row,
  submit,
  table,
} from "../widgets.js";

/** @import {MessageStep} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

const MAX_STEPS = 200;
/** @type {Record<string, import("../widgets.js").Tone>} */
const TONES = { refused: "bad", dropped: "bad", queued: "warn", skipped: "warn", sent: "good", acknowledged: "good" };

/** @param {Scope & {client_id: string, topic: string}} wanted @param {AbortSignal} signal */
function steps(wanted, signal) {
  /** @type {MessageStep[]} */
  let all = [];
  let [trace, missed] = ["", 0];
  return live(signal, 500, async () => {
    const found = await call("traceMessages", { ...wanted, trace });
    [trace, missed] = [found.trace, missed + found.missed];
    all = [...found.steps.reverse(), ...all].slice(0, MAX_STEPS);
    const rows = table(all, "Waiting for messages.", (it) => ({
      Time: `${time(it.at)}.${String(new Date(it.at).getMilliseconds()).padStart(3, "0")}`,
      Step: badge(TONES[it.step] ?? "plain", it.step),
      Topic: [mono(it.topic), h("small", {}, it.message)],
      Client: it.client_id,
      Node: it.node,
      Details: it.detail,
    }));
    return [
      absent(found.absent),
      missed > 0 && notice("warn", `The nodes left out ${count(missed, "step")}. Narrow the trace.`),
      rows,
    ];
  });
}

/** @param {Visit} visit */
export function tracePage({ scope, query, signal }) {
  const client = input({ value: query.get("client_id") ?? "" });
  const topic = input({ value: query.get("topic") ?? "", placeholder: "plant/+/temperature" });
  const [output, command] = [h("div"), h("div")];
  let running = new AbortController();
  signal.addEventListener("abort", () => running.abort());
  function start() {
    if (!client.value && !topic.value) throw new Error("enter a client ID, a topic filter, or both");
    running.abort();
    running = new AbortController();
    const stop = button("Stop", () => {
      running.abort();
      stop.replaceWith(badge("plain", "stopped"));
    });
    replace(
      command,
      copyable(
        commandLine(
          inBroker(scope, "trace", [], { client: client.value || undefined, topic: topic.value || undefined }),
        ),
      ),
    );
    replace(
      output,
      card(
        "Steps, the latest first",
        stop,
        steps({ ...scope, client_id: client.value, topic: topic.value }, running.signal),
      ),
    );
  }
  if (client.value || topic.value) start();
  const fields = row(labelled("Client ID", client), labelled("Topic filter", topic), submit("Start"));
  return [card("Follow messages through all nodes", [], form(start, fields), command), output];
}
