// The CPU, memory, disk and connections of the nodes.

import { call } from "../api.js";
import { h } from "../dom.js";
import { count, size, whole } from "../format.js";
import { live } from "../poll.js";

/** @type {import("../operations").NodeResources[]} */
let nodes = [];

/**
 * Reads apart from the status, which must not wait for a dead node. The status also reports any error.
 * @param {AbortSignal} signal
 */
export function watchResources(signal) {
  async function read() {
    nodes = await call("listResources", {}).then(
      (found) => found.nodes,
      () => [],
    );
    return [];
  }
  return live(signal, 2000, read, []);
}

/** @param {number} used @param {number} max @param {string} text @param {string} below */
const gauge = (used, max, text, below) => [
  text,
  h("meter", { value: used / max, low: 0.8, high: 0.95, optimum: 0, "aria-label": `${text} ${below}` }),
  h("small", {}, below),
];

/** @param {string} name */
export function resourceCells(name) {
  const {
    cpu_percent = 0,
    cores,
    memory_bytes,
    memory_limit_bytes,
    disk_free_bytes,
    disk_bytes,
    connections,
  } = nodes.find((it) => it.node === name) ?? {};
  const [memory, free] = [memory_bytes ?? 0, disk_free_bytes ?? 0];
  return {
    CPU: cores && gauge(cpu_percent, 100 * cores, `${whole(cpu_percent / cores)}%`, `of ${count(cores, "core")}`),
    Memory: memory_limit_bytes && gauge(memory, memory_limit_bytes, size(memory), `of ${size(memory_limit_bytes)}`),
    Disk: disk_bytes && gauge(disk_bytes - free, disk_bytes, `${size(free)} free`, `of ${size(disk_bytes)}`),
    Connections: connections,
  };
}
