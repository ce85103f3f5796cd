// A broker's custom domains and former names.

import { call } from "../api.js";
import { inNamespace } from "../forms/command.js";
import { action } from "../forms/dialog.js";
import { live } from "../poll.js";
import { coversCluster, coversNamespace } from "../session.js";
import { card, mono, muted, table } from "../widgets.js";
import { EVERY_MS } from "./resource.js";

/** @import {Broker} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

/** @param {Scope} scope @param {Broker} broker */
function domainsCard(scope, { domains, endpoint }) {
  const add = action("New domain", "addDomain", {
    title: "Add a custom domain",
    about: "Point the name at the nodes. Until its certificate is in `listeners.tls_dir`, the cluster's CA signs one.",
    role: "admin",
    request: scope,
    command: inNamespace(scope, "broker add-domain", [scope.broker]),
    fields: [{ name: "domain", flag: "" }],
  });
  const rows = table(domains, "None yet.", (domain) => ({
    Domain: mono(domain),
    Actions:
      coversCluster() &&
      action("Remove", "removeDomain", {
        title: `Remove the domain ${domain}`,
        warning: "New connections to this name no longer reach the broker.",
        role: "admin",
        request: { ...scope, domain },
        command: inNamespace(scope, "broker remove-domain", [scope.broker, domain]),
      }),
  }));
  const about = muted(
    "Each selects this broker, as ",
    mono(endpoint),
    " does. Only an admin of the cluster can change them.",
  );
  return card(`Custom domains of ${scope.broker}`, coversCluster() && add, about, rows);
}

/** @param {Scope} scope @param {Broker} broker */
function formerNamesCard(scope, { former_names }) {
  const rows = table(former_names, "None.", (name) => ({
    Name: name,
    Actions:
      coversNamespace() &&
      action("Release", "freeBrokerName", {
        title: `Release the name ${name}`,
        warning: "Its host name stops working, and another broker can take it.",
        request: { ...scope, name },
        command: inNamespace(scope, "broker free-name", [scope.broker, name]),
      }),
  }));
  return card("Former names", [], muted("After a rename, the old host name works until you release it."), rows);
}

/** @param {Visit} visit */
export function domainsPage({ scope, signal }) {
  return live(signal, EVERY_MS, async () => {
    const broker = await call("describeBroker", scope);
    return [domainsCard(scope, broker), formerNamesCard(scope, broker)];
  });
}
