// The input for a field of a request. Its kind, its range and its help come from the OpenAPI document.

import { h } from "../dom.js";
import { capital } from "../format.js";
import { VERBATIM, input, labelled, select } from "../widgets.js";

/** @import {Operation, Schema} from "../api.js" */
/** @import {Flags} from "./command.js" */
/** @typedef {string | number | boolean | string[]} Value */
/**
 * @typedef {object} Field
 * @property {string} name In the request. A dot leads into an object.
 * @property {string} [label]
 * @property {string} [hint]
 * @property {string | ((value: Value) => Flags)} [flag] If it differs from the name. Empty: an argument without a flag.
 * @property {"duration" | "secret" | "text" | "file"} [kind] A duration is in seconds. A text has several lines, and is
 *   sent even if it is empty. A file has several lines too.
 * @property {Value | null} [current] What is stored. The field is sent only if it differs.
 * @property {Value} [initial] A suggestion.
 * @property {string[]} [choices]
 * @property {boolean} [required]
 */

const MAX_ROWS = 16;
const UNLIMITED = ["-1", "unlimited"];
const UNITS = [
  ["86400", "days"],
  ["3600", "hours"],
  ["60", "minutes"],
  ["1", "seconds"],
];

/** @param {Operation} operation @param {string} name @returns {{schema: Schema, required?: boolean}} */
function documented({ parameters, body }, name) {
  const inUrl = parameters.find((it) => it.name === name);
  if (inUrl) return { schema: { ...inUrl.schema, description: inUrl.description }, required: inUrl.required };
  const schema = name.split(".").reduce((outer, part) => outer?.properties?.[part], body);
  return { schema: schema ?? {}, required: body?.required?.includes(name) };
}

/** @param {Field} field @param {Schema} schema @param {boolean} required @returns {[HTMLElement, () => Value]} */
function control({ kind, current, initial }, schema, required) {
  const value = initial ?? current ?? "";
  if (kind === "duration") {
    const [amount, unit] = [
      input({ type: "number", min: 1, required }),
      select(schema.anyOf ? [...UNITS, UNLIMITED] : UNITS),
    ];
    unit.ariaLabel = "Unit";
    unit.oninput = () =>
      Object.assign(amount, unit.value === "-1" ? { disabled: true, value: "" } : { disabled: false });
    const read = () => (amount.disabled ? -1 : amount.value && amount.valueAsNumber * Number(unit.value));
    return [h("div", { class: "pair" }, amount, unit), read];
  }
  if (schema.enum) {
    const list = select(value || required ? schema.enum : [["", "default"], ...schema.enum], String(value));
    return [list, () => list.value];
  }
  if (schema.type === "boolean") {
    const box = input({ type: "checkbox", checked: value === true });
    return [box, () => box.checked];
  }
  if (schema.type === "integer") {
    const number = input({ type: "number", min: schema.minimum, max: schema.maximum, value: String(value), required });
    return [number, () => number.value && number.valueAsNumber];
  }
  if (schema.type === "array" || kind === "text" || kind === "file") {
    const area = h("textarea", { ...VERBATIM, rows: kind ? 4 : 2, placeholder: !kind && "one on each line", required });
    area.value = [value].flat().join("\n");
    area.rows = Math.min(Math.max(area.rows, area.value.split("\n").length + 1), MAX_ROWS);
    return [
      area,
      () =>
        kind
          ? area.value
          : area.value
              .split("\n")
              .map((line) => line.trim())
              .filter(Boolean),
    ];
  }
  const secret = kind === "secret" && { type: "password", autocomplete: "new-password" };
  const line = input({ value: String(value), required, ...secret });
  return [line, () => (secret || line.value === value ? line.value : line.value.trim())];
}

/** @param {Operation} operation @param {Field} field */
export function inputFor(operation, field) {
  const { schema, required } = documented(operation, field.name);
  const word = field.name.replace(/.*\./, "");
  const isRequired = field.required ?? required ?? false;
  const [element, read] = control(field, { enum: field.choices, ...schema }, isRequired);
  return {
    name: field.name,
    flag: field.flag ?? (field.name === "name" ? "" : word.replaceAll("_", "-")),
    isRequired,
    element: labelled(field.label ?? capital(word.replaceAll("_", " ")), element, field.hint ?? schema.description),
    /** Undefined if there is nothing to send. */
    read() {
      const value = read();
      if (field.kind === "text") return value;
      const unset = field.current ?? (typeof value === "boolean" ? false : "");
      return [value].flat().join("\n") === [unset].flat().join("\n") ? undefined : value;
    },
  };
}
