// The frame around all pages: signing in, the menu, and the choice of a broker.

import { credentialsPage, tokensPage, usersPage } from "./admin/access.js";
import { accountsPage } from "./admin/accounts.js";
import { auditPage } from "./admin/audit.js";
import { authenticationPage } from "./admin/authentication.js";
import { orBacklog } from "./admin/backlog.js";
import { linksPage } from "./admin/bridges.js";
import { queuesPage } from "./admin/delivery.js";
import { pushPage } from "./admin/push.js";
import { domainsPage } from "./admin/domains.js";
import { hookPage, hubsPage } from "./admin/hooks.js";
import { ingestsPage } from "./admin/ingests.js";
import { limitsPage } from "./admin/limits.js";
import { ssoPage } from "./admin/sso.js";
import { brokersPage, namespacesPage } from "./admin/tenants.js";
import { HOME, INVALID_TOKEN, Refusal, call, connection, discover } from "./api.js";
import { overviewPage } from "./brokers/overview.js";
import { usagePage } from "./brokers/usage.js";
import { clientsPage } from "./clients/page.js";
import { refusalsPage } from "./clients/refusals.js";
import { tracePage } from "./clients/trace.js";
import { clusterPage } from "./cluster/page.js";
import { h, replace, update } from "./dom.js";
import { capital, reason } from "./format.js";
import { pause } from "./poll.js";
import { chooseScope, coversCluster, coversNamespace, href, keepScope, may, me, resume, signOut } from "./session.js";
import { signInPage, signedInAs } from "./sign_in.js";
import { topicsPage } from "./topics/page.js";
import { tryPage } from "./try/page.js";
import { button, labelled, notice, select } from "./widgets.js";

/** @import {Child} from "./dom.js" */
/** @import {Scope, Visit} from "./session.js" */
/** @typedef {{title: string, render: (visit: Visit) => Child, needs?: keyof Scope, offered?: () => boolean}} Page */

/** @type {Record<string, Record<string, Page>>} */
const MENU = {
  "": {
    login: { title: "Sign in", render: () => signInPage(signedIn), offered: () => !me },
    cluster: { title: "Cluster", render: clusterPage, offered: coversCluster },
    usage: { title: "Usage", render: usagePage },
    overview: { title: "Overview", render: orBacklog(overviewPage), needs: "broker" },
    topics: { title: "Topics", render: topicsPage, needs: "broker" },
    clients: { title: "Clients", render: orBacklog(clientsPage), needs: "broker" },
    refusals: { title: "Refusals", render: refusalsPage },
    trace: { title: "Trace", render: tracePage, needs: "broker", offered: () => may("user") },
    try: { title: "Try a client", render: tryPage, needs: "broker", offered: () => true },
  },
  Broker: {
    credentials: { title: "Credentials", render: credentialsPage, needs: "broker" },
    users: { title: "Users", render: usersPage, needs: "broker" },
    authentication: { title: "Authentication", render: authenticationPage, needs: "broker" },
    domains: { title: "Domains", render: domainsPage, needs: "broker" },
    limits: { title: "Limits", render: limitsPage, needs: "broker" },
    queues: { title: "Queues", render: orBacklog(queuesPage), needs: "broker" },
    push: { title: "Push subscriptions", render: orBacklog(pushPage), needs: "broker" },
    hook: { title: "Webhook", render: hookPage, needs: "broker" },
    links: { title: "Bridges", render: orBacklog(linksPage), needs: "broker" },
    ingests: { title: "Ingests", render: ingestsPage, needs: "broker" },
  },
  Administration: {
    accounts: { title: "Accounts", render: accountsPage, offered: coversCluster },
    namespaces: { title: "Namespaces", render: namespacesPage, needs: "account", offered: coversNamespace },
    brokers: { title: "Brokers", render: brokersPage, needs: "namespace" },
    hubs: { title: "Hubs", render: hubsPage, needs: "namespace", offered: coversNamespace },
    tokens: { title: "API tokens", render: tokensPage, offered: () => may("admin") },
    sso: { title: "Single sign-on", render: ssoPage, offered: () => may("admin") && coversCluster() },
    audit: { title: "Audit log", render: auditPage, offered: () => may("admin") },
  },
};
const LINK = "#login=";
const CHECK_EVERY_MS = 5000;

const menu = h("nav", { "aria-label": "Pages" });
const menuButton = button("Menu", () => (menuButton.ariaExpanded = String(menuButton.ariaExpanded !== "true")));
const banner = h("div", { role: "status" });
const heading = h("h1", { tabindex: -1 });
const pickers = h("div", { class: "row pickers" });
const content = h("div", { class: "stack" });
let leaving = new AbortController();

/** @param {Record<string, Page>} pages */
const offered = (pages) => Object.entries(pages).filter(([, page]) => page.offered?.() ?? me);

function signedIn() {
  update(banner);
  return show();
}

/** @param {string} current */
function showMenu(current) {
  const groups = Object.entries(MENU).map(([group, pages]) => {
    const links = offered(pages).map(([id, { title }]) =>
      h("a", { href: href(id), "aria-current": id === current && "page" }, title),
    );
    return links.length > 0 && [group && h("p", {}, group), links];
  });
  update(menu, groups, signedInAs());
}

/** @param {string} id @param {keyof Scope} needs @param {Awaited<ReturnType<typeof chooseScope>>} found */
function showPickers(id, needs, { scope, accounts, namespaces, brokers }) {
  /** @param {keyof Scope} part @param {(string | string[])[]} options @param {Record<string, string>} reset */
  function picker(part, options, reset) {
    const list = select(scope[part] ? options : ["", ...options], scope[part]);
    list.name = part;
    list.onchange = () => (location.hash = href(id, { ...reset, [part]: list.value }));
    return options.length > 0 && labelled(capital(part), list);
  }
  const focused = pickers.querySelector("select:focus")?.getAttribute("name");
  replace(
    pickers,
    (accounts.length > 1 || !scope.account) &&
      picker(
        "account",
        accounts.map((it) => [it.id, it.name]),
        { namespace: "", broker: "" },
      ),
    needs !== "account" &&
      picker(
        "namespace",
        namespaces.map((it) => it.name),
        { broker: "" },
      ),
    needs === "broker" &&
      picker(
        "broker",
        brokers.map((it) => it.name),
        {},
      ),
  );
  pickers
    .getElementsByTagName("select")
    .namedItem(focused ?? "")
    ?.focus();
}

/**
 * Tries until the cluster answers, or the user leaves.
 * @param {URLSearchParams} query @param {AbortSignal} signal
 */
async function awaitScope(query, signal) {
  do {
    try {
      return await chooseScope(query);
    } catch (error) {
      if (!signal.aborted) replace(content, notice("bad", reason(error)));
    }
  } while (await pause(2000, signal));
}

/** Shows the page that the URL names. */
async function show() {
  // Another user must see nothing that this one has loaded.
  if (location.hash.startsWith(LINK)) return location.reload();
  leaving.abort();
  const { signal } = (leaving = new AbortController());
  const [wanted, search] = location.hash.slice(2).split("?");
  const query = new URLSearchParams(search);
  const pages = Object.values(MENU).flatMap(offered);
  const [id, { title, render, needs }] = pages.find(([id]) => id === wanted) ?? pages[0];
  document.title = `${title} · Rookery`;
  document.querySelector("dialog")?.close();
  menuButton.ariaExpanded = "false";
  showMenu(id);
  replace(heading, title);
  replace(content);
  if (!pickers.contains(document.activeElement)) heading.focus();
  if (!needs || !me) {
    replace(pickers);
    return replace(content, render({ scope: { account: "", namespace: "", broker: "" }, query, signal }));
  }
  const found = await awaitScope(query, signal);
  if (!found || signal.aborted) return;
  const { scope } = found;
  keepScope(scope);
  showMenu(id);
  showPickers(id, needs, found);
  if (scope[needs] || id === "try") return replace(content, render({ scope, query, signal }));
  if (!scope.account) return replace(content, notice("plain", "Your API token covers no such account."));
  const missing = scope.namespace ? "broker" : "namespace";
  const text = query.has(missing)
    ? `There is no ${missing} \`${query.get(missing)}\`. `
    : `There is no ${missing} yet. `;
  replace(content, notice("plain", text, h("a", { href: href(`${missing}s`) }, `Go to the ${missing}s`)));
}

function showMove() {
  const link = h("a", { href: `${connection.origin}/console/`, target: "_blank" }, connection.node);
  const hasMoved = connection.origin !== HOME;
  update(
    banner,
    hasMoved &&
      notice("plain", "The node that this page came from has stopped serving. The console now uses ", link, "."),
  );
}

/** Notices a revoked token or a dead node, also on a page that asks nothing. Pages report all other errors. */
async function checkToken() {
  while (await pause(CHECK_EVERY_MS, new AbortController().signal)) {
    const answer = me && (await call("describeOwnToken", {}).catch((error) => error));
    if (me && answer instanceof Refusal && answer.code === INVALID_TOKEN) signOut();
  }
}

const code = location.hash.startsWith(LINK) ? location.hash.slice(LINK.length) : undefined;
if (code !== undefined) history.replaceState(null, "", location.pathname);
replace(
  document.body,
  button("Skip to the content", () => heading.focus(), { class: "skip" }),
  h("aside", {}, h("div", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "Rookery"), menuButton, menu),
  h("main", { class: "stack" }, h("header", {}, heading, pickers), banner, content),
);
try {
  await discover();
  await resume(code);
} catch (error) {
  if (error instanceof Refusal && error.code === INVALID_TOKEN) sessionStorage.clear();
  update(banner, notice("bad", reason(error)));
}
addEventListener("hashchange", show);
addEventListener("pagehide", () => leaving.abort());
addEventListener("pageshow", (event) => event.persisted && show());
addEventListener("moved", showMove);
show();
checkToken();
