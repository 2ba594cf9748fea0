// Components of detail pages: headings, property lists that update in place, and sections that load their own data.

import { ApiError } from "./api.js";
import { fill, h, say } from "./dom.js";
import { tone as toneOf } from "./format.js";
import { redraw } from "./ui/live.js";

const AGAIN_MS = 500;
const LATER_MS = 2000;

// A list of labeled properties. Each row is [label, get] or [label, get, kind], where `kind` is "state" or "id".
// `get(object)` returns text, an element, or "" to hide the row.
export class Facts {
  constructor(rows) {
    this._rows = rows.map(([label, get, kind]) => {
      const value = h("dd", { class: kind === "id" ? "id" : null });
      const line = h("div", {}, h("dt", {}, label), value);
      return { get, kind, value, line };
    });
    this.element = h("dl", { class: "facts" }, this._rows.map((row) => row.line));
  }

  update(object) {
    for (const { get, kind, value, line } of this._rows) {
      const found = object ? get(object) : "";
      line.hidden = found === "" || found === false || found === null || found === undefined;
      if (found instanceof Node) redraw(value, found);
      else if (kind === "state") {
        if (value.dataset.text !== String(found)) fill(value, mark(found));
        value.dataset.text = String(found ?? "");
      } else say(value, String(found ?? ""));
    }
  }
}

export function mark(state, text = String(state).toLowerCase()) {
  return h("span", { class: `state ${toneOf(state)}` }, text);
}

// Return a page heading that shows the object's name below its breadcrumbs.
export function heading(name, ...trail) {
  return h("div", { class: "heading" },
    h("p", { class: "kind" }, trail.map((part, at) => [at ? " / " : "", part])), h("h1", {}, name));
}

export function section(title, ...content) {
  return h("section", {}, h("h2", {}, title), ...content);
}

// A section that loads its content asynchronously, initially and after each call to `due()`. At most one request is in
// flight at a time.
export class Loaded {
  constructor(title, load, { tools = [], every = 0 } = {}) {
    this._load = load;
    this._body = h("div", { class: "loaded" }, h("p", { class: "dim" }, "Loading…"));
    this.element = h("section", {}, h("div", { class: "titleline" }, h("h2", {}, title), ...tools), this._body);
    this._busy = false;
    this._again = false;
    this._timer = every ? setInterval(() => document.hidden || this.due(), every) : 0;
    this.due();
  }

  end() { clearInterval(this._timer); this._ended = true; }

  due() {
    if (this._busy) { this._again = true; return; }
    this._run();
  }

  async _run() {
    this._busy = true;
    let pause = AGAIN_MS;
    try {
      const content = await this._load();
      if (!this._ended) this._put(content);
    } catch (error) {
      const answered = error instanceof ApiError;
      const final = answered && !error.retryable;
      // Keep the existing content after a temporary error, as the rest of the page does. The connection status bar
      // shows the age of the data.
      if (final || !this._body.dataset.full) fill(this._body, h("p", { class: "problem" }, answered ? error.message : "The request failed. Retrying."));
      if (!final) {
        this._again = true;
        pause = LATER_MS;
      }
    }
    this._busy = this._again && !this._ended;
    if (this._busy) setTimeout(() => this._run(), pause);
    this._again = false;
  }

  // Replace the content only if its text has changed, to preserve the selection and the focus.
  _put(content) {
    const made = h("div", {}, content);
    if (this._body.dataset.full && made.textContent === this._body.textContent) return;
    this._body.dataset.full = "1";
    redraw(this._body, ...made.childNodes);
  }
}

export function none(text) {
  return h("p", { class: "dim" }, text);
}

// A view that consists of several components. `also` registers cleanup callbacks, and `end` runs them.
export class Page {
  constructor(title, ...parts) {
    this.title = title;
    this._ends = [];
    this.element = h("div", { class: "page" }, ...parts);
  }

  also(...ends) { this._ends.push(...ends); return this; }

  end() { this._ends.forEach((end) => end()); }
}
