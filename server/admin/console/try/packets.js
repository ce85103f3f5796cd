// As much of the packets of MQTT 5.0 as a small client needs.

export const [CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP] = [1, 2, 3, 4, 5, 6, 7];
export const [SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT] = [8, 9, 10, 11, 12, 13, 14];
export const [ASSIGNED_CLIENT_ID, SERVER_KEEP_ALIVE, REASON_STRING] = [0x12, 0x13, 0x1f];
export const NO_PROPERTIES = [0];

export const USER_PROPERTY = 0x26;
const SUBSCRIPTION_ID = 0x0b;
/** The properties that are numbers, by their size. All others have a length before them. */
const NUMBERS = new Map([
  [1, [0x01, 0x17, 0x19, 0x24, 0x25, 0x28, 0x29, 0x2a]],
  [2, [0x13, 0x21, 0x22, 0x23]],
  [4, [0x02, 0x11, 0x18, 0x27]],
]);

/** @param {number} number */
export const twoBytes = (number) => [number >> 8, number & 0xff];

/** @param {string} text */
export function string(text) {
  const bytes = new TextEncoder().encode(text);
  if (bytes.length > 0xffff) throw new Error("MQTT allows 65,535 bytes for such a string");
  return [...twoBytes(bytes.length), ...bytes];
}

/** @param {number} number @returns {number[]} */
const variable = (number) => (number < 128 ? [number] : [(number & 127) | 128, ...variable(number >> 7)]);

/** @param {number} type @param {number} flags @param {Iterable<number>[]} parts */
export function packet(type, flags, ...parts) {
  const body = parts.flatMap((part) => [...part]);
  return Uint8Array.from([(type << 4) | flags, ...variable(body.length), ...body]);
}

/** Reads the fields of a packet. Past the end it finds zeros, which is what omitted fields mean. */
export class Reader {
  /** @param {Uint8Array} rest */
  constructor(rest) {
    this.rest = rest;
  }

  /** @param {number} length */
  take(length) {
    const taken = this.rest.subarray(0, length);
    this.rest = this.rest.subarray(length);
    return taken;
  }

  /** @param {number} length */
  number(length) {
    return this.take(length).reduce((sum, byte) => sum * 256 + byte, 0);
  }

  /** @returns {number} */
  variable() {
    const byte = this.number(1);
    return byte < 128 ? byte : byte - 128 + 128 * this.variable();
  }

  string() {
    return new TextDecoder().decode(this.take(this.number(2)));
  }

  properties() {
    /** @type {Map<number, string | number>} */
    const all = new Map();
    for (const block = new Reader(this.take(this.variable())); block.rest.length > 0;) {
      const id = block.number(1);
      const [length] = [...NUMBERS].find(([, ids]) => ids.includes(id)) ?? [];
      if (id === USER_PROPERTY) block.string();
      all.set(id, id === SUBSCRIPTION_ID ? block.variable() : length ? block.number(length) : block.string());
    }
    return all;
  }
}

/** Finds the packets in WebSocket messages, which may divide them anywhere. */
export class Splitter {
  /** @type {Uint8Array} */
  #unread = new Uint8Array();

  /** @param {Uint8Array} bytes */
  *add(bytes) {
    const joined = new Uint8Array(this.#unread.length + bytes.length);
    joined.set(this.#unread);
    joined.set(bytes, this.#unread.length);
    this.#unread = joined;
    while (this.#unread.subarray(1, 5).some((byte) => byte < 128)) {
      const reader = new Reader(this.#unread);
      const [first, length] = [reader.number(1), reader.variable()];
      if (reader.rest.length < length) return;
      const body = new Reader(reader.take(length));
      this.#unread = reader.rest;
      yield { type: first >> 4, flags: first & 15, body };
    }
  }
}
