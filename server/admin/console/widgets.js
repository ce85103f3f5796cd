// Elements that several pages use.

import { h, update } from "./dom.js";
import { capital, laidOut, reason, size, whole } from "./format.js";

/** @import {Attributes, Child} from "./dom.js" */
/** @import {Payload} from "./format.js" */
/** @typedef {"good" | "warn" | "bad" | "plain"} Tone */

let lastId = 0;

/** @param {Child} text */
export const mono = (text) => h("code", {}, text);

/** @param {Child[]} text */
export const muted = (...text) => h("p", { class: "muted" }, text);

/** @param {Child[]} items */
export const row = (...items) => h("div", { class: "row" }, items);

/** @param {Tone} tone @param {string} text */
export const badge = (tone, text) => h("span", { class: `badge ${tone}` }, text);

/**
 * A sentence with code between backticks, as the API writes them.
 * @param {string} text
 */
export const prose = (text) =>
  capital(text)
    .split(/`([^`]+)`/)
    .map((part, index) => (index % 2 ? mono(part) : part));

/** @param {Tone} tone @param {string} text @param {Child[]} more */
export const notice = (tone, text, ...more) => h("p", { class: `notice ${tone}` }, prose(text), more);

/**
 * Has an element even if all nodes answered, so that `update` keeps what follows it.
 * @param {string[]} nodes
 */
export function absent(nodes) {
  return h(
    "div",
    {},
    nodes.length > 0 && notice("warn", `No response from ${nodes.join(", ")}, so this may be incomplete.`),
  );
}

/** @param {string} text @param {() => unknown} onclick @param {Attributes} attributes */
export const button = (text, onclick, attributes = {}) => h("button", { type: "button", onclick, ...attributes }, text);

/** @param {string} title @param {Child} tools @param {Child[]} content */
export function card(title, tools, ...content) {
  return h(
    "section",
    { class: "card stack", "aria-label": title },
    h("header", {}, h("h2", {}, title), row(tools)),
    content,
  );
}

/** @param {string} label @param {HTMLElement} control @param {string} [hint] */
export function labelled(label, control, hint) {
  const input = control.querySelector("input") ?? control;
  input.id = `field-${++lastId}`;
  if (hint) input.setAttribute("aria-describedby", `${input.id}-hint`);
  const help = hint && h("small", { id: `${input.id}-hint` }, prose(hint));
  return h("div", { class: "field" }, h("label", { for: input.id }, label), control, help);
}

/** A phone must not correct topics and IDs. */
export const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

/** @param {Attributes} attributes */
export const input = (attributes = {}) => h("input", { ...VERBATIM, ...attributes });

/** @param {(string | string[])[]} options Values, or pairs of a value and its text. @param {string} [chosen] */
export function select(options, chosen) {
  const pairs = options.map((it) => (typeof it === "string" ? [it, it] : it));
  return h(
    "select",
    {},
    pairs.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
  );
}

/**
 * Runs one `submit` at a time, and shows its error or the text that it returns.
 * @param {(event: SubmitEvent) => Promise<string | void> | void} submit @param {Child[]} content
 */
export function form(submit, ...content) {
  const outcome = h("div", { role: "status" });
  const element = h("form", { class: "stack" }, content, outcome);
  element.onsubmit = async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    update(outcome);
    try {
      const text = await submit(event);
      if (text) update(outcome, notice("good", text));
    } catch (error) {
      update(outcome, notice("bad", reason(error)));
      outcome.scrollIntoView({ block: "nearest" });
    }
    element.ariaBusy = null;
  };
  return element;
}

/** @param {string} text */
export const submit = (text) => h("button", { class: "primary" }, text);

/**
 * A size that a table aligns like a number.
 * @param {number} value
 */
export const sizeCell = (value) => h("data", { value }, size(value));

/** @template T @param {T[]} items @param {string} empty @param {(item: T) => Record<string, Child>} cells By heading. */
export function table(items, empty, cells) {
  if (items.length === 0) return h("p", { class: "empty" }, prose(empty));
  const rows = items.map((item) => Object.entries(cells(item)));
  /** @param {string} heading @param {Child} value */
  const kind = (heading, value) =>
    heading === "Actions" ? "actions" : (typeof value === "number" || value instanceof HTMLDataElement) && "number";
  const head = rows[0].map(([heading, value]) => h("th", { class: kind(heading, value) }, h("span", {}, heading)));
  /** @param {[string, Child]} cell */
  function cell([heading, value]) {
    const content = h("div", {}, typeof value === "number" ? whole(value) : value);
    return h("td", { "data-label": heading, class: kind(heading, value) }, content);
  }
  // The key keeps the focus with its item when other rows come or go.
  const lines = rows.map((it) => it.map(cell)).map((all) => h("tr", { "data-key": all[0].textContent }, all));
  const body = h("tbody", {}, lines);
  return h("div", { class: "table" }, h("table", {}, h("thead", {}, h("tr", {}, head)), body));
}

/**
 * Leaves out those without a value.
 * @param {Record<string, Child>} all
 */
export function facts(all) {
  const known = Object.entries(all).filter(([, value]) => value || value === 0);
  return h(
    "dl",
    {},
    known.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );
}

/**
 * The properties of a message, for `facts`.
 * @param {Partial<import("./operations").RetainedMessage>} message
 */
export const propertiesOf = (message) => ({
  "Content type": message.content_type,
  "Response topic": message.response_topic,
  "Correlation data": message.correlation_data ?? message.correlation_data_base64,
  "User properties": message.user_properties?.map(([name, value]) => h("div", {}, mono(`${name}: ${value}`))),
});

/** @param {Payload} payload */
export function payloadBlock(payload) {
  if (payload.bytes === 0) return muted("The payload is empty.");
  return [
    h("pre", { tabindex: 0 }, laidOut(payload)),
    payload.isCut && muted(`Only the beginning of ${size(payload.bytes)}.`),
  ];
}

/**
 * Browsers offer the clipboard only over HTTPS and on loopback. Elsewhere, the button selects.
 * @param {string} text
 */
export function copyable(text) {
  // A line must not break inside a flag.
  const block = h(
    "pre",
    {},
    text.split(/((?<= )--[\w-]{1,30})/).map((part, index) => (index % 2 ? h("span", {}, part) : part)),
  );
  const copy = button(isSecureContext ? "Copy" : "Select", () => {
    getSelection()?.selectAllChildren(block);
    navigator.clipboard?.writeText(text).then(
      () => update(copy, "Copied"),
      () => update(copy, "Selected"),
    );
  });
  return h("div", { class: "copyable" }, block, copy);
}

/** The position in a list whose parts each name the next one. */
export class Pager {
  /** @type {string[]} */
  #trail = [];
  #changed;

  /** @param {() => unknown} changed */
  constructor(changed) {
    this.#changed = changed;
  }

  /** Empty for the first part. */
  get position() {
    return this.#trail.at(-1) ?? "";
  }

  /** @param {string} next Empty after the last part. */
  buttons(next) {
    const trail = this.#trail;
    /**
     * A disabled button would lose the focus.
     * @param {string} text @param {string[] | false} to
     */
    const step = (text, to) => button(text, () => to && this.#go(to), { "aria-disabled": String(!to) });
    const [back, on] = [trail.length > 0 && trail.slice(0, -1), next !== "" && [...trail, next]];
    return (back || on) && row(step("Previous", back), step("Next", on));
  }

  /** Returns to the first part. */
  reset() {
    this.#go([]);
  }

  /** @param {string[]} trail */
  #go(trail) {
    this.#trail = trail;
    this.#changed();
  }
}
