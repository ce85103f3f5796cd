// What a company puts around a cluster: an OpenID Connect provider, and a load balancer. Both listen on loopback.

import { once } from "node:events";
import { createServer, request } from "node:http";
import { createRequire } from "node:module";
import { after } from "node:test";
import { fill, origin, press } from "./support.mjs";

const { Provider } = await import(createRequire(import.meta.url).resolve("oidc-provider"));

/** The groups of each person. */
const PEOPLE = { ann: ["ops", "hello-team"], bob: ["hello-team"], eve: ["sales"] };
const LOGIN_FORM = '<form><label>Name <input name="name"></label><button>Continue</button></form>';

async function listen(respond) {
  const server = createServer(respond).listen(0, "127.0.0.1");
  await once(server, "listening");
  after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/**
 * Starts a provider with the public client `rookery`, and returns its issuer. Its own login page loads a font from the
 * internet, so it gets a plain one.
 */
export async function startProvider(consoles) {
  const issuer = await listen(async (asked, response) => {
    const { pathname, searchParams } = new URL(asked.url, issuer);
    if (!pathname.startsWith("/interaction/")) return provider.callback()(asked, response);
    const accountId = searchParams.get("name");
    if (!accountId) return response.writeHead(200, { "content-type": "text/html" }).end(LOGIN_FORM);
    if (!PEOPLE[accountId]) return provider.interactionFinished(asked, response, { error: "access_denied" });
    const grant = new provider.Grant({ accountId, clientId: "rookery" });
    grant.addOIDCScope("openid email groups");
    await provider.interactionFinished(asked, response, {
      login: { accountId },
      consent: { grantId: await grant.save() },
    });
  });
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: "rookery",
        // Such a client may use any port on loopback.
        application_type: "native",
        token_endpoint_auth_method: "none",
        redirect_uris: [...consoles, "http://127.0.0.1/callback"],
      },
    ],
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    features: { devInteractions: { enabled: false } },
    renderError: (context, error) => (context.body = error),
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: PEOPLE[sub] }),
    }),
  });
  return issuer;
}

/** Serves the cluster below `prefix`, and returns the console's URL. A sign-in ends at another node than it began. */
export async function startBalancer(prefix) {
  const balancer = await listen((asked, response) => {
    if (!asked.url.startsWith(`${prefix}/`)) return response.writeHead(404).end();
    const path = asked.url.slice(prefix.length);
    const node = path === "/client/v4/session" ? 2 : 3;
    const passed = request(origin(node) + path, { method: asked.method, headers: asked.headers }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode, answer.headers)),
    );
    asked.pipe(passed).on("error", () => response.destroy());
  });
  return `${balancer}${prefix}/console/`;
}

/** Fills in the provider's login page. */
export async function logInAs(page, name) {
  await fill(page, { Name: name });
  await press(page, "Continue");
}

/** Goes from the console's sign-in page to the provider, and back. */
export async function signInAs(page, name) {
  await press(page, "Sign in with SSO");
  await logInAs(page, name);
  return page;
}
