// Load the code and the styles of a feature when the user opens it.

import { fill, h } from "../dom.js";

const stylesheets = new Map();

// Add a stylesheet to the page once. Call `useStyles(import.meta.resolve("./NAME.css"))` at the top of a module.
export function useStyles(url) {
  if (stylesheets.has(url)) return;
  stylesheets.set(url, new Promise((resolve) => {
    document.head.append(h("link", { rel: "stylesheet", href: url, on: { load: resolve, error: resolve } }));
  }));
}

// Return the export that a reference such as "views/nodes.js#node" names, after the module's styles have loaded.
export async function loadExport(reference) {
  const [path, name] = reference.split("#");
  const module = await import(`../${path}`);
  await Promise.all(stylesheets.values());
  return module[name];
}

// A view that shows another view as soon as that view's module has loaded. `args` are passed to the view.
export class LazyView {
  constructor(reference, ...args) {
    this.element = h("div", { class: "lazy" }, h("p", { class: "dim loading" }, "Loading…"));
    this.ready = this._load(reference, args);
  }

  get title() { return this._view?.title; }

  get loaded() { return this._view?.loaded; }

  getLeaveWarning() { return this._view?.getLeaveWarning?.(); }

  take(values) { this.ready.then(() => this._ended || this._view?.take?.(values)); }

  end() {
    this._ended = true;
    this._view?.end?.();
  }

  async _load(reference, args) {
    try {
      const build = await loadExport(reference);
      if (this._ended) return;
      this._view = build(...args);
      fill(this.element, this._view.element);
    } catch (error) {
      console.error(error);
      // Browsers cache a failed import, so only a reload retries it.
      fill(this.element, h("div", { class: "notice bad", role: "alert" },
        h("p", {}, `This part of the console could not be loaded: ${error.message}`),
        h("button", { type: "button", on: { click: () => location.reload() } }, "Reload")));
    }
  }
}
