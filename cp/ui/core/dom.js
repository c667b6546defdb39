/**
 * Describes elements as values, and changes the document to match them. Elements that stay are kept, and with them
 * focus, selection and scroll position. Strings only ever become text nodes and attributes, never HTML.
 *
 * The UI is served from the wheel, without a CDN or a build step. Preact and Lit are published for npm, and no lock
 * file would update a vendored copy.
 */
import { redraw } from "./redraw.js";

const SVG = "http://www.w3.org/2000/svg";
const PROPERTIES = new Set(["value", "checked"]); // the user changes these, so the attribute says nothing
const described = new WeakMap(); // node -> {key, attributes} of the last patch

class Description {
  constructor(tag, attributes, children) {
    this.tag = tag;
    this.attributes = attributes;
    this.children = children;
  }
}

/**
 * Describe an element: `h("a.button", {href}, "text")`; the attributes are optional.
 *
 * Children are descriptions, strings, numbers or arrays of them; null, undefined, false and "" are left out.
 * Special attributes: `key` identifies an element among its siblings; `on…` are handlers, after which the page is
 * redrawn; `style` is an object; `created` is called with a new element once it is in the document.
 */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  const names = [...classes, attributes.class].filter(Boolean).join(" ");
  return new Description(tag, { ...attributes, class: names || null }, children);
}

/** Make the children of `parent` match a description, or an array of them. */
export function patch(parent, children) {
  const wanted = byKey(children, "", new Map());
  const kept = new Map();
  for (const node of [...parent.childNodes]) {
    const key = described.get(node)?.key;
    if (wanted.has(key)) kept.set(key, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const [key, child] of wanted) {
    const node = kept.get(key) ?? create(child, parent);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (child instanceof Description) update(node, child);
    else if (node.data !== String(child)) node.data = child;
    described.set(node, { key, attributes: child.attributes });
    if (!kept.has(key)) child.attributes?.created?.(node);
  }
}

/** Flatten children. Without a unique key, the position counts, which absent siblings do not shift. */
function byKey(child, position, found) {
  if (Array.isArray(child)) {
    child.forEach((item, n) => byKey(item, `${position}.${n}`, found));
  } else if (child || child === 0) {
    const key = `${child.tag} ${child.attributes?.key ?? position}`;
    found.set(found.has(key) ? key + position : key, child);
  }
  return found;
}

function create(child, parent) {
  if (!(child instanceof Description)) return document.createTextNode(child);
  return document.createElementNS(child.tag === "svg" ? SVG : parent.namespaceURI, child.tag);
}

function update(element, { attributes, children }) {
  const before = described.get(element)?.attributes ?? {};
  patch(element, children); // first: the value of a select needs its options
  for (const name in { ...before, ...attributes }) {
    const value = attributes[name];
    if (name === "key" || name === "created") continue;
    if (name.startsWith("on")) element[name] = value && ((event) => handle(value, event));
    else if (name === "style") setStyle(element, value);
    else if (PROPERTIES.has(name)) setProperty(element, name, value);
    else if (value !== before[name]) setAttribute(element, name, value);
  }
}

function handle(handler, event) {
  handler(event);
  redraw();
}

function setStyle(element, style) {
  if (!style) element.removeAttribute("style");
  for (const name in style) element.style.setProperty(name, style[name]);
}

function setProperty(element, name, value) {
  if (String(element[name]) !== String(value)) element[name] = value ?? "";
}

function setAttribute(element, name, value) {
  if (value === undefined || value === null || value === false) element.removeAttribute(name);
  else element.setAttribute(name, value);
}
