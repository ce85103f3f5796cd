// Numbers, times and payloads as text.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });
/** Deeper JSON is not indented further, because the text would grow with the square of the depth. */
const MAX_INDENT = 16;

export const whole = WHOLE.format;

/** @param {number} value */
export const short = (value) => SHORT.format(Math.round(value * 100) / 100);

/** @param {number} number @param {string} noun */
export const count = (number, noun) => `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;

/**
 * Leaves a name such as packet_bytes as it is.
 * @param {string} text
 */
export const capital = (text) => text.replace(/^[a-z](?!\S*[_/-])/, (letter) => letter.toUpperCase());

/** @param {unknown} error */
export const reason = (error) => (error instanceof Error ? error.message : String(error));

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const units = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 });
  const [unit, length] = units.find(([, length]) => ms >= length) ?? ["ms", 1];
  return `${Number((ms / length).toFixed(ms < 10 * length ? 1 : 0))} ${unit}`;
}

/**
 * In the browser's time zone, and without the date if that is today.
 * @param {string | number | null} moment
 */
export function time(moment) {
  if (!moment) return "";
  const date = new Date(moment);
  return (date.toDateString() === new Date().toDateString() ? CLOCK : DAY).format(date);
}

/** @typedef {{content: string | Uint8Array, bytes: number, isCut: boolean}} Payload */

/**
 * @param {Uint8Array} start The first bytes of a payload.
 * @param {number} bytes Its whole size.
 * @returns {Payload}
 */
export function payloadOf(start, bytes = start.length) {
  const isCut = start.length < bytes;
  try {
    // A cut may fall inside a character.
    const text = new TextDecoder("utf-8", { fatal: true }).decode(start, { stream: isCut });
    return { content: /(?![\r\n\t])\p{Cc}/u.test(text) ? start : text, bytes, isCut };
  } catch {
    return { content: start, bytes, isCut };
  }
}

/** @typedef {{payload?: string, payload_base64?: string, payload_bytes: number}} Encoded */

/** @param {Encoded} encoded */
export function decoded({ payload, payload_base64, payload_bytes }) {
  const binary = payload_base64 && Uint8Array.from(atob(payload_base64), (it) => it.charCodeAt(0));
  return payloadOf(binary || new TextEncoder().encode(payload), payload_bytes);
}

/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** @param {Payload} payload */
export function oneLine({ content }) {
  return typeof content === "string" ? content.slice(0, 120).replace(/\s+/g, " ") : hex(content.subarray(0, 40));
}

/**
 * JSON with indentation, other text as it is, and bytes as hexadecimal digits.
 * @param {Payload} payload
 */
export function laidOut({ content }) {
  if (typeof content !== "string") return hex(content).replace(/(.{47}) /g, "$1\n");
  if (parsed(content) === undefined) return content;
  // Printing the parsed value would round large numbers and drop repeated keys.
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  return content.replace(/"(?:[^"\\]|\\.)*"|\[\]|\{\}|[[\]{},:]|\s+/g, (token) => {
    const [opens, closes] = [/^[[{]$/.test(token), /^[\]}]$/.test(token)];
    depth += Number(opens) - Number(closes);
    if (opens || token === ",") return token + newLine();
    if (closes) return newLine() + token;
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {string} text @returns {unknown} */
function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * The payload if it is a number, or the numbers in its JSON, by their paths.
 * @param {Payload} payload
 */
export function numbersIn({ content, isCut }) {
  /** @param {unknown} value @param {string[]} path @returns {[string, number][]} */
  function find(value, path) {
    if (typeof value === "number") return Number.isFinite(value) ? [[path.join(".") || "Value", value]] : [];
    if (!(value instanceof Object) || path.length > 2) return [];
    return Object.entries(value).flatMap(([key, inner]) => find(inner, [...path, key]));
  }
  return typeof content === "string" && !isCut ? find(parsed(content), []) : [];
}
