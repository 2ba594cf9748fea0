// Content that updates itself without taking the focus, closing a disclosure or resetting a scroll position.

import { fill, h } from "../dom.js";
import { errorState } from "./components.js";
import { poll } from "./poll.js";

const FOCUSABLE = "a, button, summary, [tabindex]";
const SCROLLABLE = "pre, .databox";

// A click is lost if its target is replaced while the pointer is down, so such a redraw waits for the release.
const postponed = new Map();
let pressed = null;
addEventListener("pointerdown", (event) => { pressed = event.target; }, true);
for (const type of ["pointerup", "pointercancel", "contextmenu"]) {
  addEventListener(type, () => {
    pressed = null;
    setTimeout(() => [...postponed].forEach(([parent, children]) => redraw(parent, children)));
  }, true);
}

// Poll `load(signal)` and show `render(data)`. After a failed read, an error appears above the last content.
export function live(load, render, { everyMs } = {}) {
  const failure = h("div", { class: "failure" });
  const content = h("div", { class: "stack" }, h("p", { class: "dim loading" }, "Loading…"));
  let loaded = false;
  const poller = poll(load, {
    everyMs,
    onData: (data) => {
      redraw(content, render(data));
      loaded = true;
      redraw(failure);
    },
    onError: (error) => {
      if (!loaded) fill(content);
      redraw(failure, errorState(error, { stale: loaded }));
    },
  });
  return { element: h("div", {}, failure, content), ...poller };
}

// Replace the children of `parent` if the new children look different. Pass only newly created elements, and no form
// fields. Unchanged content keeps its old listeners, so a listener must read current data when it runs.
export function redraw(parent, ...children) {
  if (parent.contains(pressed)) {
    postponed.set(parent, children);
    return;
  }
  postponed.delete(parent);
  const draft = fill(parent.cloneNode(false), ...children);
  for (const details of parent.querySelectorAll("details")) {
    const summary = findCounterpart(details.firstElementChild, parent, draft, "summary");
    if (summary) summary.parentElement.open = details.open;
  }
  findCounterpart(parent.querySelector("[data-opener]"), parent, draft, FOCUSABLE)?.setAttribute("data-opener", "");
  if (draft.isEqualNode(parent)) return;
  const focused = findCounterpart(document.activeElement, parent, draft, FOCUSABLE);
  const positions = [...parent.querySelectorAll(SCROLLABLE)].map((box) => [box.scrollLeft, box.scrollTop]);
  fill(parent, ...draft.childNodes);
  parent.querySelectorAll(SCROLLABLE).forEach((box, index) => {
    if (positions[index]?.some(Boolean)) box.scrollTo(...positions[index]);
  });
  focused?.focus({ preventScroll: true });
}

// Return the element of `draft` that replaces an element of `parent`.
function findCounterpart(element, parent, draft, selector) {
  if (!parent.contains(element)) return null;
  const identity = identify(element);
  const findMatches = (root) => [...root.querySelectorAll(selector)].filter((other) => identify(other) === identity);
  return findMatches(draft)[findMatches(parent).indexOf(element)];
}

// The row is part of a control's identity, so that the focus never moves to the same button of another object.
function identify(element) {
  const row = element.closest("[data-key]")?.dataset.key;
  const label = element.getAttribute("href") ?? element.getAttribute("aria-label") ?? element.textContent;
  return JSON.stringify([row, element.tagName, label]);
}
