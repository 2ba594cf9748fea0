// The workload detail page. It shows the status and its explanation, tasks, rollout, endpoints, revisions, resource
// usage and logs.

import { ActionBar, WORKLOAD } from "../actions.js";
import { get, query } from "../api.js";
import { h } from "../dom.js";
import { Facts, Loaded, Page, heading, section } from "../facts.js";
import { ended } from "../fold.js";
import { cores, megabytes, moment, word } from "../format.js";
import { workloadPath } from "../refresh.js";
import { TERMINAL_OPERATION } from "../terminal/permission.js";
import { buttonRow, linkButton } from "../ui/components.js";
import { LazyView } from "../ui/lazy.js";
import { to } from "../router.js";
import { eventsOf } from "./events.js";
import { ProblemList, problemsOfWorkload, stateWithOutages } from "../problems/list.js";
import { fetchRollout, rolloutFacts } from "./rollouts.js";
import { taskTable } from "./tasks.js";
import { endpoints, explanation, exposure, revisions, usage, volumes } from "./workload_parts.js";
import { progress } from "./workloads.js";

const USAGE_MS = 5000;
const EXPLAIN_MS = 4000;

export function workload({ store, access, announce }, { namespace, name }) {
  const id = `${namespace}/${name}`;
  const path = workloadPath(id);
  const held = () => store.workloads.get(id);
  const bar = new ActionBar(access, WORKLOAD, { namespace, name }, announce);
  const facts = workloadFacts(store, id);
  const hidden = !access.maySee(namespace);
  const absent = h("p", { class: "dim" }, hidden ? `You can only access services in these projects: ${access.namespaces.join(", ")}.` : "There is no service with this name.");
  const problems = new ProblemList({ store, access, announce });
  let explained = null;
  const showProblems = () => problems.update(problemsOfWorkload(store.status, id, explained));
  const why = new Loaded("Explanation", async () => {
    explained = await get(`${path}/explain`);
    showProblems();
    return explanation(explained);
  }, { every: EXPLAIN_MS });
  const tasks = taskTable(store, "Container", () => store.tasksFor(id).filter((task) => !ended(task) || failedLast(store, task)), {}, ["workload"], "slot");
  const rollout = rolloutFacts();
  const rolloutSection = section("Rollout", rollout.element);
  const reached = new Loaded("Endpoints", async () => endpoints(await get(`${path}/endpoints`)));
  const exposed = new Loaded("Addresses", async () => exposure((await get(path, { withExposure: true })).exposure ?? {}), { every: EXPLAIN_MS });
  const kept = new Loaded("Volumes", async () => volumes(await get("/v1/volumes", { namespace, workload: name })));
  const uses = new Loaded("Resource usage", async () => usage(await get("/v1/usage/tasks", { namespace, workload: name })), { every: USAGE_MS });
  const history = new Loaded("Revisions", async () => revisions(await get(`${path}/revisions`)));
  const manifest = new Loaded("Manifest", async () => h("details", {}, h("summary", {}, "Show manifest"),
    h("pre", { tabindex: "0", "aria-label": "Manifest" }, (await get(path, { withManifest: true })).manifest ?? "")));
  const terminal = access.may(TERMINAL_OPERATION, namespace)
    && buttonRow(linkButton("Open terminal", to("projects", namespace, "terminal") + query({ workload: name })));
  const logs = new LazyView("logs/viewer.js#logsSection", { store }, { namespace, workload: name });
  const graphs = new LazyView("graphs/sections.js#workloadGraphs", namespace, name);
  const events = eventsOf({ store, access }, [`workload/${id}`]);
  const body = h("div", { class: "page" }, problems.element, facts.element, why.element, exposed.element, rolloutSection, section("Containers", tasks.element),
    terminal,
    logs.element, reached.element, kept.element, uses.element, graphs.element, history.element, manifest.element);
  const update = () => {
    const one = held();
    absent.hidden = Boolean(one) || !store.listed;
    body.hidden = !absent.hidden;
    facts.update(one);
    bar.update(one, store.rollouts.get(id));
    rolloutSection.hidden = !store.rollouts.has(id) || store.rollouts.get(id).phase === "ROLLOUT_PHASE_COMPLETED";
    rollout.update(store.rollouts.get(id));
  };
  let generation = held()?.record.generation;
  const changed = () => {
    update();
    why.due();
    if (held() && held().record.generation !== generation) {
      generation = held().record.generation;
      [exposed, history, manifest].forEach((part) => part.due());
    }
  };
  fetchRollout(store, id, path);
  update();
  showProblems();
  const parts = [why, exposed, reached, kept, uses, graphs, history, manifest, tasks, logs, events];
  const trail = [h("a", { href: "#/" }, "Projects"), h("a", { href: to("projects", namespace) }, namespace)];
  return new Page(name, heading(name, ...trail), bar.element, absent, body, events.element)
    .also(store.on(["workloads", "rollouts"], (changes) => [...changes.values()].some((ids) => ids.has(id)) && changed()),
      store.on("status", showProblems),
      store.on("status", () => held() && facts.update(held())),
      store.on("listed", () => { fetchRollout(store, id, path); changed(); tasks.update(); }),
      store.on("workload-tasks", (changes) => {
        if (!changes.get("workload-tasks").has(id)) return;
        tasks.update();
        reached.due();
        kept.due();
      }), ...parts.map((part) => () => part.end()));
}

// Return whether a task failed within the last ten minutes. Recently failed tasks stay in the workload's task list.
function failedLast(store, task) {
  return task.observed?.state === "TASK_STATE_FAILED" && Date.now() - Number(task.observed.finishedAtMs ?? 0) < 600_000;
}

function workloadFacts(store, id) {
  const sum = (one) => one.summary ?? {};
  return new Facts([
    ["State", (one) => word(stateWithOutages(store.status, id, one.summary)), "state"],
    ["Containers", (one) => (Number(sum(one).running ?? 0) || !Number(sum(one).completed ?? 0) ? `${progress(one)} running, ${sum(one).ready ?? 0} ready` : progress(one))],
    ["Unknown", (one) => Number(sum(one).unknown ?? 0) || ""],
    ["Completed", (one) => Number(sum(one).completed ?? 0) || ""],
    ["Failed", (one) => Number(sum(one).failed ?? 0) || ""],
    ["Updated", (one) => Number(sum(one).active ?? 0) > Number(sum(one).updated ?? 0) && `${sum(one).updated ?? 0} of ${sum(one).active ?? 0} containers use the latest template`],
    ["Image", ({ record }) => record.spec?.image, "id"],
    ["Command", ({ record }) => [...(record.spec?.command ?? []), ...(record.spec?.args ?? [])].join(" "), "id"],
    ["Executor", ({ record }) => !record.spec?.image && word(record.spec?.executor, "EXECUTOR_KIND_")],
    ["Reserved", (one) => `${cores(one.record.spec?.requests?.cpuMillicores)} cores, ${megabytes(one.record.spec?.requests?.memoryMb)} per container`],
    ["Labels", (one) => Object.entries(one.record.labels ?? {}).filter(([key]) => !key.startsWith("cloudless.io/")).map(([key, value]) => `${key}=${value}`).join(", ")],
    ["Priority", (one) => Number(one.record.spec?.priority ?? 0) || ""],
    ["Created", (one) => moment(one.record.createdAtMs)],
    ["Last modified", (one) => `${moment(one.record.updatedAtMs)}, generation ${one.record.generation ?? 0}`],
    ["Being deleted", (one) => (Number(one.record.deletedAtMs ?? 0) ? `since ${moment(one.record.deletedAtMs)}` : "")],
  ]);
}

