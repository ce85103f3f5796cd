// The controls that search, filter and sort a list. Their values are in the URL, so links and the Back button keep them.

import { h } from "./dom.js";
import { refresh } from "./poll.js";
import { Pager, input, labelled, select } from "./widgets.js";

/**
 * @typedef {object} Filter
 * @property {string} label
 * @property {string} [placeholder]
 * @property {Record<string, string>} [choices] Texts by value. The empty value is the default.
 * @property {"checkbox" | "datetime-local"} [type]
 */

/** The server searches once the user has stopped typing for this long. */
const TYPING_MS = 200;
/** @type {Filter} */
export const REVERSE = { label: "Reverse", type: "checkbox" };

/** @param {Filter} filter @param {string} value */
function control({ placeholder, choices, type }, value) {
  if (choices) return select(Object.entries(choices), value);
  if (type === "checkbox") return input({ type, value: "true", checked: value === "true" });
  return input({ type: type ?? "search", placeholder, value });
}

/** @param {HTMLInputElement | HTMLSelectElement} element */
const valueOf = (element) => (element.matches("[type=checkbox]:not(:checked)") ? "" : element.value);

export class Filters {
  pager = new Pager(refresh);
  /** Those that are set, as parameters of a request. @type {Record<string, string>} */
  values = {};
  #controls;

  /** @param {URLSearchParams} query @param {Record<string, Filter>} filters By the names of their parameters. */
  constructor(query, filters) {
    this.#controls = Object.entries(filters).map(([name, filter]) =>
      Object.assign(control(filter, query.get(name) ?? ""), { name }),
    );
    let timer = 0;
    const oninput = () => {
      this.#keepInUrl();
      clearTimeout(timer);
      timer = setTimeout(() => {
        this.#read();
        this.pager.reset();
      }, TYPING_MS);
    };
    const fields = this.#controls.map((it) => labelled(filters[it.name].label, it));
    this.element = h("search", { class: "row", oninput }, fields);
    this.#read();
  }

  /**
   * The text for a list without rows.
   * @param {string} unfiltered
   */
  empty(unfiltered) {
    return Object.keys(this.values).some((name) => !["sort", "reverse"].includes(name))
      ? "Nothing matches."
      : unfiltered;
  }

  #read() {
    const pairs = this.#controls
      .filter(valueOf)
      .map(({ name, type, value }) => [name, type === "datetime-local" ? new Date(value).toISOString() : value.trim()]);
    this.values = Object.fromEntries(pairs);
  }

  #keepInUrl() {
    const [page, search] = location.hash.split("?");
    const query = new URLSearchParams(search);
    for (const element of this.#controls) {
      if (valueOf(element)) query.set(element.name, element.value);
      else query.delete(element.name);
    }
    history.replaceState(null, "", `${page || "#/"}?${query}`);
  }
}
