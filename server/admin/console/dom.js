// Builds and updates elements. A string always becomes a text node, never markup.

/** @typedef {Node | string | number | false | null | undefined | Child[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: never) => unknown)>} Attributes */

/** Characters that are invisible, or reverse the text around them. */
const HIDDEN = /(?![\n\t]|\r\n)[\p{Cc}\p{Bidi_Control}]/gu;

/** @param {Child} child @returns {Node[]} */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child instanceof Node) return [child];
  if (!child && child !== 0) return [];
  return [new Text(String(child).replace(HIDDEN, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`))];
}

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {Child} children */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...nodes(children));
  return element;
}

/** @template {keyof HTMLElementTagNameMap} T @param {T} tag @param {Attributes} attributes @param {Child[]} children */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** @param {string} tag @param {Attributes} attributes @param {Child[]} children */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** @param {Element} parent @param {Child[]} children */
export function replace(parent, ...children) {
  parent.replaceChildren(...nodes(children));
}

/**
 * As `replace`, but changes the existing elements, so that focus, selection and scroll positions stay. The children
 * must be new elements without state, whose only handlers are `onclick` and `onpointermove`.
 * @param {Element} parent @param {Child[]} children
 */
export function update(parent, ...children) {
  const [old, wanted] = [byKey([...parent.childNodes]), byKey(nodes(children))];
  for (const [key, node] of old) if (!wanted.has(key)) node.remove();
  let next = parent.firstChild;
  for (const [key, node] of wanted) {
    const match = old.get(key);
    if (match && match === next) next = next.nextSibling;
    else parent.insertBefore(match ?? node, next);
    if (match) adopt(match, node);
  }
}

/**
 * A node is known by its `data-key`, or else by its position.
 * @template {Node} N @param {N[]} all
 */
function byKey(all) {
  /** @type {Map<string | number, N>} */
  const found = new Map();
  for (const node of all) {
    const key = node instanceof HTMLElement && node.dataset.key;
    found.set(key && !found.has(key) ? key : found.size, node);
  }
  return found;
}

/** @param {ChildNode} old @param {Node} wanted */
function adopt(old, wanted) {
  if (!(old instanceof Element && wanted instanceof Element && old.tagName === wanted.tagName)) {
    if (!old.isEqualNode(wanted)) old.replaceWith(wanted);
    return;
  }
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) === value) continue;
    // The content security policy forbids setting this attribute directly.
    if (name === "style" && old instanceof HTMLElement) old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  for (const handler of ["onclick", "onpointermove"]) Reflect.set(old, handler, Reflect.get(wanted, handler));
  update(old, [...wanted.childNodes]);
}
