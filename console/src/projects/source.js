// Poll the project summaries, and combine them with the cluster's problems.

import { pages } from "../api.js";
import { fill, h } from "../dom.js";
import { errorState, notice } from "../ui/components.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { assessProject } from "./health.js";

// Call `show(projects)` whenever the projects or their problems may have changed. An empty `namespace` selects all
// projects. The returned element shows the progress of the first read, and any error.
export function watchProjects(store, namespace, show) {
  const element = h("div", { class: "stack" }, h("p", { class: "dim loading" }, "Loading…"));
  let summaries = null;
  const update = () => summaries && show(summaries.map((summary) => assessProject(summary, store.status)));
  const poller = poll((signal) => listProjects(namespace, signal), {
    onData: (projects) => {
      summaries = projects;
      fill(element);
      update();
    },
    onError: (error) =>
      redraw(element, error.status === 404 ? upgradeNotice() : errorState(error, { stale: Boolean(summaries) })),
  });
  const unsubscribe = store.on("status", update);
  return { element, end: () => { poller.end(); unsubscribe(); } };
}

async function listProjects(namespace, signal) {
  const projects = [];
  for await (const page of pages("/v1/projects", "projects", { namespace }, signal)) projects.push(...page.items);
  return projects;
}

function upgradeNotice() {
  return notice("odd", "Projects require coordinators of version 0.11 or later. Until you upgrade, use the ",
    h("a", { href: "#/workloads" }, "list of workloads"), ".");
}
