// Builds elements and updates the document in place. Strings always become text nodes, never markup.

/** @typedef {Node | string | number | false | undefined} Leaf */
/** @typedef {Leaf | (Leaf | Leaf[])[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: Event) => void)>} Attributes */

const SVG_TAGS = new Set(["svg", "path"]);
const HANDLERS = /** @type {const} */ (["onclick", "oninput", "onsubmit"]);

/**
 * @param {string} selector A tag with optional classes, such as `td.number`.
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes);

  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== undefined && value !== false) setAttribute(element, name, String(value));
  }
  element.append(...toNodes(children));
  return element;
}

/**
 * Gives `parent` these children. It reuses existing nodes, which keeps the focus, selected text and scroll positions.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  const wanted = toNodes(children);
  for (const [index, node] of wanted.entries()) {
    if (index < parent.childNodes.length) update(parent.childNodes[index], node);
    else parent.append(node);
  }
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/** @param {string} id An ID in index.html. */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * @param {ChildNode} node
 * @param {Node} wanted
 */
function update(node, wanted) {
  if (node instanceof Text && wanted instanceof Text) {
    if (node.data !== wanted.data) node.data = wanted.data;
    return;
  }
  if (!isElement(node) || !isElement(wanted) || node.tagName !== wanted.tagName || node.id !== wanted.id) {
    node.replaceWith(wanted);
    return;
  }

  for (const name of node.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (node.getAttribute(name) !== value) setAttribute(node, name, value);
  }
  for (const name of HANDLERS) Object.assign(node, { [name]: wanted[name] });
  render(node, [...wanted.childNodes]);
}

/**
 * @param {HTMLElement | SVGElement} element
 * @param {string} name
 * @param {string} value
 */
function setAttribute(element, name, value) {
  // The content security policy allows the style property, but not the attribute.
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);

  if (name === "value" && element instanceof HTMLInputElement && element.value !== value) element.value = value;
}

/** @param {Node} node */
function isElement(node) {
  return node instanceof HTMLElement || node instanceof SVGElement;
}

/**
 * An omitted child becomes empty text, so that its siblings keep their positions.
 * @param {Child[]} children
 */
function toNodes(children) {
  return children
    .flat(2)
    .map((child) => (child instanceof Node ? child : new Text(child === false ? "" : visible(String(child ?? "")))));
}

/**
 * Escapes the characters that are invisible or change the direction of the text around them.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(/(?![\n\t])[\p{Cc}\p{Cf}\u2028\u2029]/gu, (char) => `\\u{${char.codePointAt(0)?.toString(16)}}`);
}
