// Create DOM elements safely. Data from the cluster is always inserted as text, never as markup. The console creates
// all its elements through this module, and its Trusted Types policy blocks HTML injection.

// Create an element, for example h("a", {href: "#/nodes", class: "id"}, "text", element, …). The `on` attribute maps
// event names to listeners. Children that are null, undefined or false are skipped.
export function h(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name === "on") {
      for (const [event, listener] of Object.entries(value)) made.addEventListener(event, listener);
    } else if (name === "href") {
      made.setAttribute("href", safeHref(value));
    } else {
      made.setAttribute(name, value === true ? "" : String(value));
    }
  }
  add(made, children);
  return made;
}

export function add(parent, children) {
  for (const child of children.flat(Infinity)) {
    if (child === null || child === undefined || child === false || child === "") continue;
    parent.append(child instanceof Node ? child : document.createTextNode(String(child)));
  }
  return parent;
}

// Replace the children of an element. Nodes are inserted without being copied, and other values become text.
export function fill(parent, ...children) {
  const wanted = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
  parent.replaceChildren(...wanted.map((child) => (child instanceof Node ? child : String(child))));
  return parent;
}

// Set an element's text only if the text has changed. This avoids needless layout work and preserves the selection.
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
  return element;
}

// Allow only links within the console and HTTP(S) URLs, so that a link can never run a script.
function safeHref(value) {
  const text = String(value);
  return /^(#|https?:\/\/)/.test(text) ? text : "#/";
}
