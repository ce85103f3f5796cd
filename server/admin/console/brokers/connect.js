// Samples that connect a client to a broker.

import { call } from "../api.js";
import { h, replace } from "../dom.js";
import { live } from "../poll.js";
import { href } from "../session.js";
import { card, copyable, facts, mono, muted, prose, select } from "../widgets.js";

/** @typedef {{host: string, port: string, password: boolean, certificate: boolean}} Target */

/** Host names have no characters that need quoting. @type {Record<string, (target: Target) => (string | false)[]>} */
const SAMPLES = {
  mosquitto_pub: ({ host, port, password, certificate }) => [
    `mosquitto_pub -h ${host} -p ${port} --cafile ca.crt -i CLIENT_ID \\`,
    password && "  -u USER -P PASSWORD \\",
    certificate && "  --cert client.crt --key client.key \\",
    "  -t hello/world -m hello -q 1",
  ],
  Python: ({ host, port, password, certificate }) => [
    "from paho.mqtt import publish",
    "",
    "publish.single(",
    `    "hello/world", "hello", qos=1, hostname="${host}", port=${port}, client_id="CLIENT_ID",`,
    password && '    auth={"username": "USER", "password": "PASSWORD"},',
    `    tls={"ca_certs": "ca.crt"${certificate ? ', "certfile": "client.crt", "keyfile": "client.key"' : ""}},`,
    ")",
  ],
  "Node.js": ({ host, port, password, certificate }) => [
    'const { readFileSync } = require("node:fs");',
    "",
    `const client = require("mqtt").connect("mqtts://${host}:${port}", {`,
    '  clientId: "CLIENT_ID", ca: readFileSync("ca.crt"),',
    password && '  username: "USER", password: "PASSWORD",',
    certificate && '  cert: readFileSync("client.crt"), key: readFileSync("client.key"),',
    "});",
    'client.publish("hello/world", "hello", { qos: 1 }, () => client.end());',
  ],
};

/** @param {import("../session.js").Scope} scope @param {AbortSignal} signal */
export function howToConnect(scope, signal) {
  const language = Object.assign(select(Object.keys(SAMPLES)), { ariaLabel: "Sample" });
  const sample = h("div");
  const about = live(signal, 60_000, async () => {
    const { endpoint, auth_type, domains = [] } = await call("describeBroker", scope);
    // Not all browsers parse the host of an unknown scheme.
    const [host, port = "8883"] = endpoint.replace("mqtts://", "").split(":");
    const target = {
      host,
      port,
      password: auth_type !== "MTLS",
      certificate: ["MTLS", "MTLS_AND_TOKEN"].includes(auth_type),
    };
    function show() {
      const text = SAMPLES[language.value](target)
        .filter((line) => line !== false)
        .join("\n");
      if (sample.querySelector("pre")?.textContent !== text) replace(sample, copyable(text));
    }
    language.onchange = show;
    show();
    const login = [
      "Log in as a ",
      h("a", { href: href("users") }, "user"),
      ", or with a ",
      h("a", { href: href("credentials") }, "credential"),
      " as the password and its client ID as the user name. ",
    ];
    const trust = "`ca.crt` is the CA of the server's certificate: by default `pki/ca.crt` in a node's data directory.";
    return [
      facts({ Endpoint: mono(endpoint), "Custom domains": domains.length > 0 && mono(domains.join(" ")) }),
      muted(target.password && login, prose(trust)),
    ];
  });
  return card(
    "How to connect",
    [language, h("a", { class: "button", href: href("try") }, "Try it here")],
    about,
    sample,
  );
}
