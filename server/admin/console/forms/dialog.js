// A dialog that makes one change, and shows the command that does the same.

import { DONE_WITH_WARNING, Refusal, call, operations } from "../api.js";
import { h, replace } from "../dom.js";
import { refresh } from "../poll.js";
import { may } from "../session.js";
import { button, copyable, form, muted, notice, prose, row } from "../widgets.js";
import { commandLine } from "./command.js";
import { inputFor } from "./inputs.js";

/** @import {Child} from "../dom.js" */
/** @import {Operations} from "../operations" */
/** @import {Command} from "./command.js" */
/** @import {Field} from "./inputs.js" */
/**
 * @template {keyof Operations} O
 * @typedef {object} Change
 * @property {string} title Its first word is the text of the button that confirms.
 * @property {Partial<Operations[O]["request"]>} request What the fields do not give.
 * @property {Command | ((values: Record<string, unknown>) => Command)} command The same for the command. A function
 *   makes the whole command from the fields.
 * @property {(Field | string)[]} [fields]
 * @property {string} [about]
 * @property {string} [warning] What cannot be undone.
 * @property {"user" | "admin"} [role] The least role that may do it; `user` if it is not given.
 * @property {(request: Operations[O]["request"], values: Record<string, unknown>) => Promise<Operations[O]["result"]>} [send]
 *   Instead of one plain call. `values` has the fields as they were entered.
 * @property {(result: Operations[O]["result"]) => Child | void} [done] If it returns something, the dialog shows that.
 */
/** @typedef {ReturnType<typeof inputFor>} Input */

/** @param {Command} command @param {Input[]} inputs @returns {Command} */
function withInputs({ verb, names = [], flags = {} }, inputs) {
  for (const { name, flag, read, isRequired } of inputs) {
    const value = read();
    if (flag === "") names = [...names, ...[value ?? (isRequired ? name.toUpperCase() : [])].flat().map(String)];
    else if (value !== undefined) flags = { ...flags, ...(typeof flag === "string" ? { [flag]: value } : flag(value)) };
  }
  return { verb, names, flags };
}

/** @param {Input[]} inputs */
function entered(inputs) {
  /** @type {Record<string, unknown>} */
  const values = {};
  for (const { name, read } of inputs) {
    const [[outer, inner], value] = [name.split("."), read()];
    if (value !== undefined) values[outer] = inner ? Object.assign({ [inner]: value }, values[outer]) : value;
  }
  return values;
}

/**
 * A change that was made must not be offered again.
 * @param {unknown} error
 */
function warningOf(error) {
  if (error instanceof Refusal && error.code === DONE_WITH_WARNING) return notice("warn", error.message);
  throw error;
}

/** @template {keyof Operations} O @param {O} id @param {Change<O>} change */
function open(id, { title, request, command, fields = [], about, warning, send, done }) {
  const inputs = fields.map((field) => inputFor(operations[id], typeof field === "string" ? { name: field } : field));
  const line = h("div");
  const wholeCommand = () => (typeof command === "function" ? command(entered(inputs)) : withInputs(command, inputs));
  const showCommand = () =>
    replace(line, h("small", {}, "The same as a command"), copyable(commandLine(wholeCommand())));
  async function confirm() {
    const values = entered(inputs);
    if (inputs.length > 0 && Object.keys(values).length === 0 && operations[id].method === "PATCH") {
      throw new Error("the form has nothing to change");
    }
    const whole = /** @type {Operations[O]["request"]} */ ({ ...request, ...values });
    // If the user has closed the dialog meanwhile, it returns: an error or a secret must not get lost.
    const sent = (send?.(whole, values) ?? call(id, whole)).finally(reveal).finally(refresh);
    const shown = await sent.then((result) => done?.(result), warningOf);
    if (!shown) return dialog.close();
    const close = button("Close", () => dialog.close(), { class: "primary" });
    replace(dialog, h("div", { class: "stack" }, h("h2", {}, title), shown, row(close)));
    close.focus();
  }
  const content = form(
    confirm,
    h("h2", {}, title),
    about && muted(prose(about)),
    warning && notice("warn", warning),
    inputs.map((it) => it.element),
    line,
    row(
      h("button", { class: warning ? "danger" : "primary" }, title.split(" ")[0]),
      button("Cancel", () => dialog.close(), { autofocus: inputs.length === 0 }),
    ),
  );
  const dialog = h("dialog", { "aria-label": title, oninput: showCommand }, content);
  dialog.onclose = () => dialog.open || dialog.remove();
  function reveal() {
    if (!dialog.open) document.body.appendChild(dialog).showModal();
  }
  showCommand();
  reveal();
}

/**
 * A button that opens the dialog, if the user's role allows the change.
 * @template {keyof Operations} O @param {string} text @param {O} id @param {Change<O>} change
 */
export function action(text, id, change) {
  return (
    may(change.role ?? "user") &&
    button(text, () => open(id, change), { title: change.title, class: change.warning && "risky" })
  );
}

/** @param {Record<string, string | null | undefined>} all By their labels. @param {boolean} isShownOnce */
export function secrets(all, isShownOnce = true) {
  const blocks = Object.entries(all).map(
    ([label, text]) => text && h("div", {}, h("small", {}, label), copyable(text)),
  );
  return [isShownOnce && notice("warn", "Copy this now. It is not shown again."), blocks];
}
