// One MQTT 5.0 connection over WebSocket, with a clean session.

import * as mqtt from "./packets.js";

/** @typedef {{clientId: string, user: string, password: string}} Login */
/** @typedef {{topic: string, payload: Uint8Array, qos: number, retain: boolean}} Message */

/** A hidden tab may get only one timer a minute. */
const KEEP_ALIVE_S = 120;
/** Also the time that the node has for any sign of life. */
const PING_MS = 10_000;
/** Stands for the CONNECT among the packet IDs. */
const CONNECTING = 0;
/** Without this property, a node that is drained or busy may close the socket without a CONNACK. */
const ALL_REASON_CODES = [mqtt.USER_PROPERTY, ...mqtt.string("rookery-reason-codes"), ...mqtt.string("1")];
/** @type {Record<number, string>} */
const REASONS = {
  0x85: "client ID not valid",
  0x86: "bad user name or password",
  0x87: "not authorized",
  0x88: "server unavailable",
  0x8b: "server shutting down",
  0x8e: "session taken over",
  0x8f: "topic filter invalid",
  0x90: "topic name invalid",
  0x95: "packet too large",
  0x97: "quota exceeded",
  0x98: "administrative action",
  0x9c: "use another server",
};

/** The broker has sent a reason code that means a failure. */
export class Rejection extends Error {
  /** @param {number} code @param {Map<number, string | number>} properties */
  constructor(code, properties) {
    const texts = new Set([REASONS[code], properties.get(mqtt.REASON_STRING)].filter(Boolean));
    super(`${[...texts].join(": ") || "refused"} (reason code 0x${code.toString(16)})`);
    this.isAboutNode = [0x88, 0x89, 0x8b, 0x9c, 0x9d].includes(code);
  }
}

export class Client {
  /** @type {(message: Message) => void} */
  onMessage = () => {};
  /** Not called after `disconnect`. @type {(why: Error) => void} */
  onLost = () => {};
  /** @type {Map<number, {resolve: (code: number) => void, reject: (why: Error) => void}>} */
  #waiting = new Map();
  #lastId = 0;
  #hasHeard = false;
  #timer = setInterval(() => this.#ping(), PING_MS);
  #socket;

  /** @param {WebSocket} socket One that is still connecting. @param {Login} login */
  constructor(socket, { clientId, user, password }) {
    const splitter = new mqtt.Splitter();
    this.#socket = socket;
    this.id = clientId;
    const flags = 0x02 | (user ? 0x80 : 0) | (password ? 0x40 : 0);
    const texts = [clientId, ...[user, password].filter(Boolean)].map(mqtt.string);
    socket.binaryType = "arraybuffer";
    socket.onopen = () =>
      this.#send(
        mqtt.CONNECT,
        0,
        mqtt.string("MQTT"),
        [5, flags],
        mqtt.twoBytes(KEEP_ALIVE_S),
        [ALL_REASON_CODES.length, ...ALL_REASON_CODES],
        ...texts,
      );
    socket.onerror = socket.onclose = () => {
      const advice = "check the address, and that this browser trusts its certificate";
      this.#end(
        new Error(this.#waiting.has(CONNECTING) ? `no connection to ${socket.url}: ${advice}` : "the connection broke"),
      );
    };
    socket.onmessage = ({ data }) => {
      this.#hasHeard = true;
      for (const { type, flags, body } of splitter.add(new Uint8Array(data))) this.#receive(type, flags, body);
    };
    this.connected = this.#answer(CONNECTING);
  }

  /**
   * Resolves to the granted QoS.
   * @param {string} filter @param {number} qos
   */
  subscribe(filter, qos) {
    this.#send(mqtt.SUBSCRIBE, 2, this.#nextId(), mqtt.NO_PROPERTIES, mqtt.string(filter), [qos]);
    return this.#answer(this.#lastId);
  }

  /** @param {string} filter */
  unsubscribe(filter) {
    this.#send(mqtt.UNSUBSCRIBE, 2, this.#nextId(), mqtt.NO_PROPERTIES, mqtt.string(filter));
    return this.#answer(this.#lastId);
  }

  /**
   * Resolves to the broker's reason code; with QoS 0 at once, to nothing.
   * @param {Message} message
   */
  async publish({ topic, payload, qos, retain }) {
    this.#send(
      mqtt.PUBLISH,
      (qos << 1) | Number(retain),
      mqtt.string(topic),
      qos ? this.#nextId() : [],
      mqtt.NO_PROPERTIES,
      payload,
    );
    return qos ? this.#answer(this.#lastId) : undefined;
  }

  disconnect() {
    this.onLost = () => {};
    this.#send(mqtt.DISCONNECT, 0);
    this.#end(new Error("disconnected"));
  }

  #nextId() {
    this.#lastId = (this.#lastId % 0xffff) + 1;
    return mqtt.twoBytes(this.#lastId);
  }

  /** @param {Parameters<typeof mqtt.packet>} packet */
  #send(...packet) {
    if (this.#socket.readyState === WebSocket.OPEN) this.#socket.send(mqtt.packet(...packet));
  }

  /** @param {number} id @returns {Promise<number>} */
  #answer(id) {
    return new Promise((resolve, reject) => this.#waiting.set(id, { resolve, reject }));
  }

  /** @param {number} id @param {number} code @param {Map<number, string | number>} properties */
  #settle(id, code, properties) {
    if (code < 0x80) this.#waiting.get(id)?.resolve(code);
    else this.#waiting.get(id)?.reject(new Rejection(code, properties));
    this.#waiting.delete(id);
  }

  #ping() {
    if (!this.#hasHeard) return this.#end(new Error("the node does not respond"));
    this.#hasHeard = false;
    this.#send(mqtt.PINGREQ, 0);
  }

  /** @param {number} type @param {number} flags @param {mqtt.Reader} body */
  #receive(type, flags, body) {
    if (type === mqtt.CONNACK) {
      const [[, code], properties] = [body.take(2), body.properties()];
      this.id = String(properties.get(mqtt.ASSIGNED_CLIENT_ID) ?? this.id);
      const keepAliveMs = 1000 * Number(properties.get(mqtt.SERVER_KEEP_ALIVE) || KEEP_ALIVE_S);
      clearInterval(this.#timer);
      this.#timer = setInterval(() => this.#ping(), Math.min(PING_MS, keepAliveMs));
      this.#settle(CONNECTING, code, properties);
    } else if (type === mqtt.PUBLISH) {
      const [topic, qos] = [body.string(), (flags >> 1) & 3];
      if (qos > 0) this.#send(qos === 1 ? mqtt.PUBACK : mqtt.PUBREC, 0, body.take(2));
      body.properties();
      this.onMessage({ topic, payload: body.rest, qos, retain: Boolean(flags & 1) });
    } else if (type === mqtt.PUBACK || type === mqtt.PUBREC) {
      const [id, code] = [body.number(2), body.number(1)];
      if (type === mqtt.PUBREC && code < 0x80) this.#send(mqtt.PUBREL, 2, mqtt.twoBytes(id));
      this.#settle(id, code, body.properties());
    } else if (type === mqtt.PUBREL) {
      this.#send(mqtt.PUBCOMP, 0, body.take(2));
    } else if (type === mqtt.SUBACK || type === mqtt.UNSUBACK) {
      const [id, properties] = [body.number(2), body.properties()];
      this.#settle(id, body.number(1), properties);
    } else if (type === mqtt.DISCONNECT) {
      this.#end(new Rejection(body.number(1), body.properties()));
    }
  }

  /** @param {Error} why */
  #end(why) {
    clearInterval(this.#timer);
    Object.assign(this.#socket, { onclose: null, onerror: null, onmessage: null }).close();
    this.#waiting.forEach(({ reject }) => reject(why));
    this.#waiting.clear();
    this.onLost(why);
  }
}
