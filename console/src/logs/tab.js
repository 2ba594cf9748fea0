// The Logs tab of a project, which shows either the output of its tasks or the requests that the proxies have logged.

import { query } from "../api.js";
import { fill, h } from "../dom.js";
import { keep, to } from "../router.js";
import { LazyView, useStyles } from "../ui/lazy.js";

useStyles(import.meta.resolve("./logs.css"));

const VIEWS = [
  { id: "", title: "Output", reference: "logs/viewer.js#logsTab" },
  { id: "requests", title: "Requests", reference: "requests/viewer.js#requestsView" },
];

/** @param {Context} context @param {{namespace: string}} parts @param {Record<string, string>} initialValues */
export function logsPage(context, parts, initialValues) {
  const links = VIEWS.map(({ title }) => h("a", {}, title));
  const content = h("div");
  /** @type {{id: string, view: LazyView} | undefined} */
  let shown;

  /** The service and the time range apply to both views. @param {Record<string, string>} values */
  function updateLinks({ workload, range, from, to: until }) {
    VIEWS.forEach(({ id }, index) => {
      const search = query({ view: id, workload, range, from, to: until });
      links[index].href = to("projects", parts.namespace, "logs") + search;
      links[index].ariaCurrent = id === shown?.id ? "true" : null;
    });
  }

  /** @param {Record<string, string>} values */
  function saveValues(values) {
    keep({ view: shown?.id, ...values });
    updateLinks(values);
  }

  /** @param {Record<string, string>} values */
  function take(values) {
    const selected = VIEWS.find(({ id }) => id === values.view) ?? VIEWS[0];
    if (selected.id === shown?.id) {
      shown.view.take(values);
    } else {
      if (content.contains(document.activeElement)) links[VIEWS.indexOf(selected)].focus();
      shown?.view.end();
      shown = { id: selected.id, view: new LazyView(selected.reference, context, parts, values, saveValues) };
      fill(content, shown.view.element);
    }
    updateLinks(values);
  }

  take(initialValues);
  const navigation = h("nav", { class: "log-views", "aria-label": "Kind of log" }, links);
  return { title: "Logs", element: h("div", { class: "stack" }, navigation, content), take, end: () => shown?.view.end() };
}
