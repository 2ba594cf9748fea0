// The form that selects requests. Its values are strings, and can be stored in the URL.

import { h } from "../dom.js";
import { RANGES, TYPING_DELAY_MS, fromLocalInput, toLocalInput } from "../logs/filters.js";
import { field } from "../ui/fields.js";
import { setOptions } from "../ui/options.js";

const STATUS_PATTERN = /^[1-5](\d\d|xx)$/;
const ID_PATTERN = /^[0-9a-f-]{8,36}$/;
const FIELDS = [
  { name: "workload", label: "Service", type: "select" },
  { name: "route", label: "Route", type: "select" },
  { name: "status", label: "Status", placeholder: "5xx, 404", maxlength: 60 },
  { name: "slowerThanMs", label: "Slower than (ms)", inputmode: "decimal", maxlength: 12 },
  { name: "id", label: "Request ID", type: "search", placeholder: "In all projects", maxlength: 1000 },
  { name: "range", label: "Time range", type: "select", options: RANGES },
  { name: "from", label: "From", type: "datetime-local", step: 1 },
  { name: "to", label: "To", type: "datetime-local", step: 1 },
];

/** @param {string} text */
const splitStatuses = (text) => text.toLowerCase().split(/[\s,]+/).filter(Boolean);

/** Remove the label of an error page or a header from a pasted ID. @param {string} text */
const parseId = (text) => text.toLowerCase().replace(/^.*request[\s-]id:?\s*/, "");

export class RequestFilters {
  /** Only an edit replaces a value, because a local time is ambiguous when the clocks go back.
   * @type {Record<string, string>} */
  #values = {};
  #fields = Object.fromEntries(FIELDS.map((options) => [options.name, field({ ...options, required: false })]));
  #timer = 0;
  #store;
  #namespace;
  #onChange;

  /** @param {Context["store"]} store @param {string} namespace @param {() => void} onChange */
  constructor(store, namespace, onChange) {
    this.#store = store;
    this.#namespace = namespace;
    this.#onChange = onChange;
    const on = { input: (/** @type {{target: HTMLInputElement}} */ { target }) => this.#edit(target) };
    this.element = h("div", { class: "log-filters request-filters", role: "search", "aria-label": "Request filters", on },
      Object.values(this.#fields).map(({ element }) => element));
  }

  end() { clearTimeout(this.#timer); }

  get values() {
    return this.#values.range === "custom" ? this.#values : { ...this.#values, from: "", to: "" };
  }

  set values(values) {
    clearTimeout(this.#timer);
    this.#values = Object.fromEntries(FIELDS.map(({ name }) => [name, values[name] ?? ""]));
    const { route, range, from, to } = this.#values;
    if (!RANGES.some((/** @type {string[]} */ [value]) => value === range)) this.#values.range = "";
    setOptions(this.#fields.route.input, [["", "All routes"], [route, route]], route);
    this.#fields.route.element.hidden = !route;
    const texts = { ...this.#values, from: toLocalInput(from), to: toLocalInput(to) };
    for (const [name, text] of Object.entries(texts)) this.#fields[name].input.value = text;
    this.refresh();
  }

  /**
   * The parameters of `GET /v1/requests`. The range includes the whole of its last second. An ID is searched in all of
   * the user's projects, unless a service is selected.
   */
  get parameters() {
    const { workload, route, status, slowerThanMs, id, range, from, to } = this.values;
    const scope = id && !workload ? { allNamespaces: true } : { namespace: this.#namespace, workloads: workload };
    return {
      ...scope, route, statuses: splitStatuses(status), id: parseId(id),
      slowerThanMs: Number(slowerThanMs) || undefined,
      sinceMs: Number(range) ? Date.now() - 1000 * Number(range) : Math.max(0, Number(from)) || undefined,
      untilMs: Number(to) ? Math.max(0, Number(to)) + 1000 : undefined,
    };
  }

  /** Return how to correct an invalid or incomplete value, or "" if there is none. */
  validate() {
    const { status, slowerThanMs, id, from, to } = this.values;
    if (!splitStatuses(status).every((text) => STATUS_PATTERN.test(text))) {
      return "Enter the status as a code such as 404, or as a class such as 5xx.";
    }
    if (!/^\d*(\.\d+)?$/.test(slowerThanMs)) return "Enter the duration as a number of milliseconds, such as 500.";
    if (id && !ID_PATTERN.test(parseId(id))) {
      return "Enter at least the first 8 characters of the proxy's request ID, such as 3f2a9c1e.";
    }
    return to && Number(from) >= Number(to) + 1000 ? "The time range ends before it starts." : "";
  }

  /** Update the list of services, and hide the fields that do not apply. */
  refresh() {
    const { workload, range } = this.#values;
    const records = [...this.#store.workloads.values()].map(({ record }) => record);
    const existing = records.filter(({ namespace }) => namespace === this.#namespace).map(({ name }) => name);
    const names = [...new Set(["", workload, ...existing])].sort();
    setOptions(this.#fields.workload.input, names.map((name) => [name, name || "All services"]), workload);
    for (const { element } of [this.#fields.from, this.#fields.to]) element.hidden = range !== "custom";
  }

  /** @param {HTMLInputElement} input */
  #edit({ name, value, type, tagName }) {
    this.#values[name] = type === "datetime-local" ? fromLocalInput(value) : value.trim();
    if (name === "workload") this.values = { ...this.#values, route: "" };
    this.refresh();
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#onChange, tagName === "SELECT" ? 0 : TYPING_DELAY_MS);
  }
}
