// Writes a command that is safe to paste into a shell, whatever the names in it are.

/** @import {Scope} from "../session.js" */
/** @typedef {Record<string, string | number | boolean | string[] | undefined>} Flags Without their dashes. */
/** @typedef {{verb: string, names?: string[], flags?: Flags}} Command */

/** @param {string} word */
function quoted(word) {
  if (/^\w[\w@%+=:,./-]*$/.test(word)) return word;
  if (!/[\p{Cc}\p{Bidi_Control}]/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  // A terminal would act on control characters.
  const escaped = Array.from(new TextEncoder().encode(word), (byte) =>
    String.fromCharCode(byte).replace(/[^\w ./-]/, `\\x${byte.toString(16).padStart(2, "0")}`),
  );
  return `$'${escaped.join("")}'`;
}

/** @param {Command} command */
export function commandLine({ verb, names = [], flags = {} }) {
  const options = Object.entries(flags).flatMap(([flag, value]) => {
    if (typeof value === "boolean") return value ? [`--${flag}`] : [];
    return [value ?? []]
      .flat()
      .map(String)
      .map((it) => `--${flag}${it.startsWith("-") ? "=" : " "}${quoted(it)}`);
  });
  const words = names.map(quoted);
  const rest = names.some((it) => it.startsWith("-")) ? [...options, "--", ...words] : [...words, ...options];
  return ["rookery", verb, ...rest].join(" ");
}

/** @param {Scope} scope @param {string} verb @param {string[]} names @param {Flags} flags @returns {Command} */
export const inNamespace = ({ namespace }, verb, names = [], flags = {}) => ({
  verb,
  names,
  flags: { namespace, ...flags },
});

/** @type {typeof inNamespace} */
export const inBroker = (scope, verb, names, flags) =>
  inNamespace(scope, verb, names, { broker: scope.broker, ...flags });
