// Poll the project summaries, and combine them with the cluster's problems.

import { pages } from "../api.js";
import { h } from "../dom.js";
import { errorState, notice } from "../ui/components.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { assessProject } from "./health.js";

const STATUS_FAILURES_MIN = 2;

// Call `show(projects)` whenever the projects or their problems may have changed. `queries` selects the
// namespaces. The returned element shows the progress of the first read, and any error.
export function watchProjects(store, queries, show) {
  const element = h("div", { class: "stack" }, h("p", { class: "dim loading" }, "Loading…"));
  let summaries = null;
  let failure = null;
  const update = () => {
    const isStatusCurrent = store.statusFailures < STATUS_FAILURES_MIN;
    if (failure) redraw(element, errorState(failure, { stale: Boolean(summaries) }));
    else if (store.previewError) redraw(element, errorState(store.previewError, { stale: true }));
    else if (summaries) redraw(element, !isStatusCurrent && statusNotice());
    if (summaries) show(summaries.map((summary) => assessProject(summary, store.status, isStatusCurrent)));
  };
  const poller = poll((signal) => Promise.all(queries.map((query) => listProjects(query, signal))), {
    onData: (lists) => {
      summaries = lists.flat();
      failure = null;
      update();
    },
    onError: (error) => {
      failure = error;
      update();
    },
  });
  const unsubscribe = store.on(["status", "statusFailures", "previews", "previewError"], update);
  return { element, loaded: poller.loaded, end: () => { poller.end(); unsubscribe(); } };
}

async function listProjects(query, signal) {
  const projects = [];
  for await (const page of pages("/v1/projects", "projects", query, signal)) projects.push(...page.items);
  return projects;
}

function statusNotice() {
  return notice("odd", "The list of problems could not be updated, so this page may omit problems. Retrying.");
}
