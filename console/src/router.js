// Select the view from the URL fragment. A route is a pattern such as "/nodes/:id". The view is recreated when the path
// changes, but not when only the query string changes. The query string stores the view's filter and sort order.

import { ask } from "./dialog.js";
import { LazyView } from "./ui/lazy.js";

export class Router {
  // `onRoute` is called with the route of each page that opens.
  constructor(outlet, routes, context, onRoute) {
    Object.assign(this, { _outlet: outlet, _routes: routes, _context: context, _onRoute: onRoute });
    this._view = null;
    this._path = null;
    addEventListener("hashchange", ({ oldURL }) => this._view && this._navigate(oldURL));
  }

  // A change of the fragment cannot be canceled. If the view has a warning, the router therefore adds the old URL to the
  // history again, and goes back to the new one when the user confirms.
  _navigate(oldUrl) {
    const warning = read().path !== this._path && !this._mayLeave && this._view.getLeaveWarning();
    this._mayLeave = false;
    if (!warning) return this.show(true);
    history.pushState(null, "", oldUrl);
    const run = () => {
      this._mayLeave = true;
      history.back();
    };
    return ask({ title: "Leave this page?", text: warning, verb: "Leave", danger: true, run });
  }

  async show(moved = false) {
    const { path, segments, values } = read();
    if (path === this._path) return this._view.take(values);
    const route = this._routes.find((candidate) => match(candidate.path.split("/"), segments));
    if (!route) {
      history.replaceState(null, "", "#/");
      return this.show(moved);
    }
    const fromTab = Boolean(document.activeElement?.closest(".subtabs"));
    this.stop();
    const view = new LazyView(route.view, this._context, match(route.path.split("/"), segments), values);
    this._view = view;
    this._path = path;
    this._outlet.replaceChildren(view.element);
    this._onRoute(route);
    if (moved) {
      scrollTo(0, 0);
      this._outlet.focus({ preventScroll: true });
    }
    await view.ready;
    if (view !== this._view) return;
    document.title = view.title ? `${view.title} – cloudless` : "cloudless";
    if (fromTab && document.activeElement === this._outlet) document.querySelector(".subtabs [aria-current]")?.focus();
    await view.loaded;
  }

  // Close the current view, and ignore navigation until `show` is called again.
  stop() {
    this._view?.end();
    this._view = null;
    this._path = null;
  }
}

function match(pattern, parts) {
  if (pattern.length !== parts.length) return null;
  const found = {};
  for (let at = 0; at < pattern.length; at += 1) {
    if (pattern[at].startsWith(":")) found[pattern[at].slice(1)] = parts[at];
    else if (pattern[at] !== parts[at]) return null;
  }
  return found;
}

function read() {
  const [path, search = ""] = (location.hash.slice(1) || "/").split("?");
  const parts = path.split("/").map((part) => { try { return decodeURIComponent(part); } catch { return part; } });
  return { path, segments: parts, values: Object.fromEntries(new URLSearchParams(search)) };
}

// Store a view's parameters in the URL without adding an entry to the browser history.
export function keep(values) {
  const [path] = location.hash.slice(1).split("?");
  const search = new URLSearchParams(Object.entries(values).filter(([, value]) => value)).toString();
  history.replaceState(null, "", `#${path || "/"}${search ? `?${search}` : ""}`);
}

export const to = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;
