// The page for signing in, and the part of the menu that shows who is signed in.

import { call } from "./api.js";
import { h, replace } from "./dom.js";
import { endSession, goToProvider, href, me, ownRoles, signIn, signOut } from "./session.js";
import { button, card, form, input, labelled, muted, row, submit } from "./widgets.js";

/** @param {string} scope */
export const scopeName = (scope) => (scope === "*" ? "the cluster" : scope);

/** @param {() => Promise<void>} done Runs when an API token was accepted. */
export function signInPage(done) {
  const token = input({ type: "password", required: true });
  const withToken = submit("Sign in");
  const tokenForm = form(
    () => signIn(token.value.trim()).then(done),
    labelled("API token", token, "Or run `rookery console`, which prints a link that signs you in."),
    row(withToken),
  );
  /** @param {{issuer: string | null}} options */
  function offerProvider({ issuer }) {
    if (!issuer) return;
    withToken.className = "";
    const note = h("small", {}, `You continue at ${new URL(issuer).host}.`);
    tokenForm.before(form(() => goToProvider(), submit("Sign in with SSO"), note));
  }
  // If the node does not respond, the form for a token reports that.
  call("signInOptions", {}).then(offerProvider, () => undefined);
  const other = muted("With only a client's credential, you can ", h("a", { href: href("try") }, "try a client"), ".");
  return h("div", { class: "narrow" }, card("Welcome to Rookery", [], tokenForm, other));
}

export function signedInAs() {
  if (!me) return undefined;
  const scope = [me.namespace, me.broker].filter(Boolean).join("/");
  return h(
    "footer",
    {},
    h("div", {}, me.name, h("small", {}, me.role, scope && ` of ${scope}`)),
    ownRoles().length > 1 && button("Switch role", chooseRole),
    button("Sign out", signOut),
  );
}

/** A session has one role, so another role needs a new sign-in. */
function chooseRole() {
  const [, ...others] = ownRoles();
  const choices = others.map(({ role, scope }) =>
    form(() => endSession().then(() => goToProvider(scope)), h("button", {}, `${role} of ${scopeName(scope)}`)),
  );
  const dialog = h("dialog", { "aria-label": "Switch role" });
  dialog.onclose = () => dialog.remove();
  const cancel = button("Cancel", () => dialog.close());
  replace(dialog, h("div", { class: "stack" }, h("h2", {}, "Switch role"), choices, row(cancel)));
  document.body.appendChild(dialog).showModal();
}
