// The Requests view of the Logs tab.

import { h, say } from "../dom.js";
import { count } from "../format.js";
import { withCode } from "../problems/list.js";
import { to } from "../router.js";
import { button, buttonRow, emptyState, errorState, linkButton, notice, panel } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { redraw } from "../ui/live.js";
import { RequestFeed } from "./feed.js";
import { RequestFilters } from "./filters.js";
import { requestsHref } from "./links.js";
import { RequestTable } from "./table.js";

useStyles(import.meta.resolve("./requests.css"));

/** @typedef {Record<string, string>} Values */

/**
 * @param {Context} context @param {{namespace: string}} parts @param {Values} values
 * @param {(values: Values) => void} saveValues
 */
export function requestsView({ store }, { namespace }, values, saveValues) {
  const viewer = new RequestViewer(store, namespace, saveValues);
  viewer.take(values);
  return viewer;
}

class RequestViewer {
  /** It is null while a filter is invalid. @type {RequestFeed | null} */
  #feed = null;
  #notices = h("div", { class: "stack" });
  #empty = h("div", { class: "stack" });
  #phase = h("span", { role: "status" });
  #summary = h("span");
  #follow = h("input", { type: "checkbox", checked: true, on: { change: () => this.#toggleFollow() } });
  #olderButton = button("Show older requests", () => this.#showOlder());
  #namespace;
  #table;
  #filters;
  #unsubscribe;

  /** @param {Context["store"]} store @param {string} namespace @param {(values: Values) => void} saveValues */
  constructor(store, namespace, saveValues) {
    this.#namespace = namespace;
    this.#table = new RequestTable(namespace);
    this.#filters = new RequestFilters(store, namespace, () => {
      saveValues(this.#filters.values);
      this.#load();
    });
    this.#unsubscribe = store.on(["workloads", "listed"], () => this.#filters.refresh());
    const description = `Times are in your time zone, ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
    const actions = [h("label", { class: "check" }, this.#follow, "Follow")];
    this.element = panel({ title: "Requests", description, actions }, this.#filters.element, this.#notices,
      h("p", { class: "dim log-status" }, this.#phase, " ", this.#summary),
      this.#empty, this.#table.element, buttonRow(this.#olderButton));
  }

  /** @param {Values} values */
  take(values) {
    this.#filters.values = values;
    this.#load();
  }

  end() {
    this.#unsubscribe();
    this.#filters.end();
    this.#feed?.end();
  }

  #load() {
    this.#feed?.end();
    const { parameters } = this.#filters;
    const canFollow = !parameters.untilMs;
    const mistake = this.#filters.validate();
    this.#follow.parentElement.hidden = !canFollow;
    this.#feed = mistake ? null : new RequestFeed(parameters, canFollow && this.#follow.checked, () => this.#draw());
    this.#draw();
    if (mistake) say(this.#phase, mistake);
  }

  #toggleFollow() {
    if (this.#follow.checked) return this.#load();
    if (!this.#feed) return;
    this.#feed.stopFollowing();
    this.#draw();
  }

  #showOlder() {
    if (this.#feed?.isFollowing) this.#follow.checked = false;
    this.#feed?.loadOlder();
  }

  #draw() {
    const feed = this.#feed;
    const { requests = [], error, isLoaded } = feed ?? {};
    const omissions = [...feed?.omissions.values() ?? []];
    this.#table.show(requests);
    redraw(this.#notices, error && errorState(error, { stale: requests.length > 0 }),
      omissions.length > 0 && describeOmissions(omissions, feed?.hasMoreGaps));
    const isEmpty = Boolean(isLoaded) && !requests.length;
    redraw(this.#empty, isEmpty && describeEmpty(this.#namespace, this.#filters.values, omissions.length > 0));
    say(this.#phase, feed ? describePhase(feed) : "");
    say(this.#summary, feed && requests.length ? summarize(feed) : "");
    this.#olderButton.hidden = !feed?.hasOlder || feed.isFull;
  }
}

/** @param {RequestFeed} feed */
function describePhase({ error, isLoaded, isFollowing }) {
  if (error) return isFollowing ? "Reconnecting…" : "";
  if (!isLoaded) return "Loading…";
  return isFollowing ? "Following." : "";
}

/** @param {RequestFeed} feed */
function summarize({ requests, hasOlder, isFull }) {
  if (!hasOlder) return `${count(requests.length, "request")}.`;
  return `The newest ${requests.length} requests.${isFull ? " To see older ones, narrow the filters or the time range." : ""}`;
}

/** @param {import("./feed.js").Omission[]} omissions @param {boolean} [hasMoreGaps] */
function describeOmissions(omissions, hasMoreGaps) {
  const items = omissions.map(({ message }) => h("li", {}, withCode(message)));
  return notice("odd", h("p", {}, "Some requests may be missing:"),
    h("ul", { class: "request-omissions" }, items, hasMoreGaps && h("li", {}, "there are further gaps")));
}

/** @param {string} namespace @param {Values} values @param {boolean} hasOmissions */
function describeEmpty(namespace, values, hasOmissions) {
  const clear = linkButton("Clear filters", requestsHref(namespace, {}));
  if (values.id) {
    const scope = values.workload ? "this service" : "any project that you can access";
    return emptyState(`No request with this ID matches in ${scope}. The log covers up to seven days.`, clear);
  }
  if (Object.values(values).some(Boolean)) return emptyState("No request matches these filters.", clear);
  if (hasOmissions) return emptyState("No requests are available.");
  return emptyState("No requests have been logged. A request to one of the project's routes appears here within seconds.",
    linkButton("View routes", to("projects", namespace, "routes")));
}
