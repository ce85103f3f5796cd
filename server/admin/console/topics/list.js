// Shows a tree. Only the rows in view have elements, so its size hardly matters.

import { h, update } from "../dom.js";
import { count, decoded, oneLine, short } from "../format.js";
import { badge } from "../widgets.js";

/** @import {Entry, Tree} from "./tree.js" */

/** As in style.css. */
const ROW_PX = 30;
const SPARE_ROWS = 10;

export class TreeList {
  #view = h("div");
  element = h("div", { class: "tree", role: "tree", tabindex: 0, "aria-label": "Topics" }, this.#view);
  /** @type {Entry[]} */
  #rows = [];
  /** @type {Entry | undefined} */
  #selected;
  #tree;
  #onSelect;

  /** @param {Tree} tree @param {(entry: Entry) => void} onSelect */
  constructor(tree, onSelect) {
    this.#tree = tree;
    this.#onSelect = onSelect;
    this.element.onscroll = () => this.#draw();
    this.element.onkeydown = (event) => this.#onKey(event);
    this.changed();
  }

  /** The selected row, or else the top one, keeps its place while topics appear above it. */
  changed() {
    const { scrollTop, clientHeight } = this.element;
    const top = Math.floor(scrollTop / ROW_PX);
    const inView = this.#rows.slice(top, top + clientHeight / ROW_PX);
    const anchor = inView.find((entry) => entry === this.#selected) ?? inView[0];
    const before = this.#rows.indexOf(anchor);
    this.#rows = this.#tree.visible();
    this.#view.style.height = `${this.#rows.length * ROW_PX}px`;
    const after = this.#rows.indexOf(anchor);
    if (scrollTop > 0 && after >= 0 && after !== before) this.element.scrollTop = scrollTop + (after - before) * ROW_PX;
    this.#draw();
  }

  #draw() {
    const first = Math.max(0, Math.floor(this.element.scrollTop / ROW_PX) - SPARE_ROWS);
    const shown = this.#rows.slice(first, first + innerHeight / ROW_PX + 2 * SPARE_ROWS);
    this.element.hidden = this.#rows.length === 0;
    this.#view.style.paddingTop = `${first * ROW_PX}px`;
    update(
      this.#view,
      shown.map((entry, index) => this.#row(entry, first + index)),
    );
    this.element.setAttribute("aria-activedescendant", this.#view.querySelector("[aria-selected=true]")?.id ?? "");
  }

  /** @param {Entry} entry @param {number} index */
  #row(entry, index) {
    const [isBranch, rate] = [entry.children.length > 0, this.#tree.rate(entry)];
    const row = h(
      "div",
      {
        id: `topic-${index}`,
        role: "treeitem",
        "aria-level": entry.depth,
        "aria-expanded": isBranch && String(entry.isOpen),
        "aria-selected": String(entry === this.#selected),
        onclick: () => this.#fold(entry, !entry.isOpen),
      },
      h("span", { class: "name" }, entry.name || h("i", {}, "empty")),
      isBranch && h("small", {}, count(entry.topics, "topic")),
      h("code", {}, entry.last && oneLine(decoded(entry.last))),
      entry.retainedIn > 0 && badge("plain", "retained"),
      h("small", { class: "rate" }, rate >= 0.01 && this.#tree.knowsRate(entry) && `${short(rate)}/s`),
    );
    row.style.setProperty("--depth", String(entry.depth - 1));
    return row;
  }

  /** @param {Entry} entry @param {boolean} isOpen */
  #fold(entry, isOpen) {
    entry.isOpen = isOpen;
    this.#select(entry);
    if (entry.children.length > 0) this.changed();
  }

  /** @param {Entry | undefined} entry */
  #select(entry) {
    if (!entry?.parent || entry === this.#selected) return;
    this.#selected = entry;
    const { scrollTop, clientHeight } = this.element;
    const top = this.#rows.indexOf(entry) * ROW_PX;
    this.element.scrollTop = Math.min(top, Math.max(scrollTop, top + ROW_PX - clientHeight));
    this.#draw();
    this.#onSelect(entry);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const [rows, entry] = [this.#rows, this.#selected ?? this.#rows[0]];
    const page = Math.floor(this.element.clientHeight / ROW_PX);
    const step = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity }[
      event.key
    ];
    const at = this.#selected ? rows.indexOf(entry) : -1;
    const isUnfolded = entry.isOpen && entry.children.length > 0;
    if (step) this.#select(rows[Math.max(0, Math.min(rows.length - 1, at + step))]);
    else if (event.key === "ArrowRight" && isUnfolded) this.#select(entry.children[0]);
    else if (event.key === "ArrowLeft" && !isUnfolded) this.#select(entry.parent);
    else if (["ArrowRight", "ArrowLeft", "Enter", " "].includes(event.key)) this.#fold(entry, !isUnfolded);
    else return;
    event.preventDefault();
  }
}
