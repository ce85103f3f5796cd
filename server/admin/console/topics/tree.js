// The topics of a broker, added up from samples and from its retained messages. It knows nothing of the page.

/** @import {Encoded} from "../format.js" */

/** Most entries, with those for inner levels. */
export const MAX_ENTRIES = 300_000;
/** Deeper levels share one entry. */
const MAX_DEPTH = 24;
/** A rate is an average in which messages fade with this time constant. */
const FADE_S = 10;
/** An estimate from fewer rows can be wrong by a large factor, and is not shown. */
const MIN_EVIDENCE = 4;
/** The first entries appear unfolded. */
const UNFOLDED = 30;

/** One level of a topic. */
export class Entry {
  /** Sorted by `key`. @type {Entry[]} */
  children = [];
  depth = 0;
  isOpen = false;
  /** Whether a message had exactly this topic, and how many such topics there are here and below. */
  isTopic = false;
  topics = 0;
  /** @type {Encoded | undefined} */
  last;
  /** The number of the scan that last found a retained message; 0 if there is none. */
  retainedIn = 0;
  retainedOn = "";
  /** When `last` was seen, or published as a retained message. */
  lastAt = 0;
  /** The rate here and below, as of the tree's clock `rateAt`. */
  rate = 0;
  rateAt = 0;
  /** How many rows of samples the rate rests on. They fade as messages do. */
  evidence = 0;

  /** @param {string} name @param {Entry} [parent] */
  constructor(name, parent) {
    this.name = name;
    this.key = keyOf(name);
    this.parent = parent;
    if (parent) this.depth = parent.depth + 1;
  }

  /** @returns {string} */
  get path() {
    return this.parent?.parent ? `${this.parent.path}/${this.name}` : this.name;
  }
}

/**
 * Sorts "2" before "10", and is much faster to compare than with a collator.
 * @param {string} name
 */
const keyOf = (name) => name.replace(/\d+/g, (digits) => `\0${String.fromCharCode(digits.length)}${digits}`);

/** @param {Entry[]} entries @param {string} key */
function position(entries, key) {
  let [low, high] = [0, entries.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (entries[middle].key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class Tree {
  /** The topic filter that its topics match; empty for all. */
  filter = "";
  root = new Entry("");
  isFull = false;
  /** When the current sampler started. Messages before that may have been missed. */
  sampledSince = 0;
  #size = 0;
  /** The seconds that all samples have covered. */
  #clock = 0;
  /** What each message of the current sample adds to a rate. */
  #weight = 0;
  #isExact = true;
  #scan = 1;
  /** @type {Set<Entry>} */
  #retained = new Set();

  /**
   * Finds or adds a topic. Undefined if there is no room.
   * @param {string} topic
   */
  #entry(topic) {
    const names = topic.split("/");
    if (names.length > MAX_DEPTH) names.push(names.splice(MAX_DEPTH - 1).join("/"));
    let entry = this.root;
    for (const name of names) {
      const at = position(entry.children, keyOf(name));
      if (entry.children[at]?.name !== name) {
        this.isFull ||= this.#size + names.length - entry.depth > MAX_ENTRIES;
        if (this.isFull) return undefined;
        entry.children.splice(at, 0, Object.assign(new Entry(name, entry), { isOpen: ++this.#size <= UNFOLDED }));
      }
      entry = entry.children[at];
    }
    if (!entry.isTopic) upwards(entry, (it) => it.topics++);
    entry.isTopic = true;
    return entry;
  }

  /**
   * The filter for a branch. It matches no topic that the tree's own filter hides.
   * @param {Entry} branch
   */
  filterOf(branch) {
    const below = this.filter.split("/").slice(branch.depth);
    return `${branch.path}/${below.length > 0 ? below.join("/") : "#"}`;
  }

  /** @param {number} seconds @param {boolean} isExact */
  beginSample(seconds, isExact = true) {
    this.#isExact = isExact;
    this.#clock += seconds;
    this.#weight = seconds > 0 ? (1 - Math.exp(-seconds / FADE_S)) / seconds : 0;
  }

  /** @param {Encoded & {name: string, messages: number}} flow */
  addFlow(flow) {
    const entry = this.#entry(flow.name);
    if (entry) [entry.last, entry.lastAt] = [flow, Date.now()];
    upwards(entry ?? this.root, (it) => {
      it.evidence = it.evidence * this.#fading(it) + 1;
      it.rate = it.rate * this.#fading(it) + flow.messages * this.#weight;
      it.rateAt = this.#clock;
    });
  }

  /** @param {Entry} entry */
  #fading = (entry) => Math.exp((entry.rateAt - this.#clock) / FADE_S);

  /**
   * Messages a second. The divisor makes up for the time before the first sample.
   * @param {Entry} entry
   */
  rate = (entry) => (entry.rate * this.#fading(entry)) / (1 - Math.exp(-this.#clock / FADE_S)) || 0;

  /** @param {Entry} entry */
  knowsRate = (entry) => this.#isExact || entry.evidence * this.#fading(entry) >= MIN_EVIDENCE;

  /** @param {string} topic @param {Encoded} payload @param {string} publishedOn */
  addRetained(topic, payload, publishedOn) {
    const entry = this.#entry(topic);
    if (!entry) return;
    const isSampled = entry.rateAt > 0 && entry.lastAt >= this.sampledSince;
    if (publishedOn !== entry.retainedOn && !isSampled) [entry.last, entry.lastAt] = [payload, Date.parse(publishedOn)];
    entry.retainedOn = publishedOn;
    entry.retainedIn = this.#scan;
    this.#retained.add(entry);
  }

  /** Forgets the retained messages that were not added since the last call. */
  endScan() {
    for (const entry of this.#retained) {
      if (entry.retainedIn === this.#scan) continue;
      entry.retainedIn = 0;
      this.#retained.delete(entry);
    }
    this.#scan++;
  }

  /**
   * The entries whose parents are all unfolded, from top to bottom.
   * @param {Entry} below @param {Entry[]} rows
   */
  visible(below = this.root, rows = []) {
    for (const entry of below.children) {
      rows.push(entry);
      if (entry.isOpen) this.visible(entry, rows);
    }
    return rows;
  }
}

/** @param {Entry | undefined} entry @param {(entry: Entry) => unknown} visit */
function upwards(entry, visit) {
  for (; entry; entry = entry.parent) visit(entry);
}
