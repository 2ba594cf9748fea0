// The cluster overview. It shows a health summary, the cluster's problems, the coordinators with the leader and term,
// the workloads that are not running as specified, and the nodes by region and zone.

import { coordinatorsOf } from "../coordinators.js";
import { fill, h, say } from "../dom.js";
import { Page, mark, section } from "../facts.js";
import { clock, count, tone as toneOf, word, workloadState } from "../format.js";
import { workloadId } from "../refresh.js";
import { to } from "../router.js";
import { Places } from "./places.js";
import { ProblemList, plain, problemsOf } from "../problems/list.js";
import { askForOpen } from "./rollouts.js";

const CALM = new Set(["RUNNING", "COMPLETED", "SCALED_TO_ZERO", "SCHEDULED"]);
const WANTING_MAX = 8;
// The sort order of workload states. States that are most likely to need an operator's attention come first.
const BY_NEED = ["FAILED", "DEGRADED", "PENDING", "UPDATING", "STARTING", "DELETING"];
const FAILED = "rollout failed";
const FAILING = new Set(["TASK_STATE_BACKOFF", "TASK_STATE_FAILED"]);

export function topology(context) {
  const { store } = context;
  const health = h("p", { class: "health", id: "health" });
  const problems = new ProblemList(context);
  const cards = h("ol", { class: "coordinators", id: "coordinators" });
  const places = new Places(store);
  const wanting = new Wanting(store);
  const page = new Page("Topology", h("h1", { class: "unseen" }, "Topology"), health, problems.element,
    section("Coordinators", cards), wanting.element, h("section", {}, h("h2", {}, "Nodes"), places.element));
  const shown = new Map();
  const above = () => {
    say(health, sentence(store));
    const isCritical = problemsOf(store.status).some((problem) => problem.severity === "critical");
    health.className = `health ${isCritical ? "bad" : toneOf(store.status?.health)}`;
    problems.update(problemsOf(store.status), store.status?.clusterProblemsOmitted, store.status?.silences);
    showCards(cards, shown, coordinatorsOf(store), store.link);
  };
  above();
  places.all();
  askForOpen(store);
  return page.also(
    store.on(["status", "members", "link"], above),
    store.on(["nodes", "node-tasks"], (changes) => places.update(changes)),
    store.on("workloads", above),
    store.on(["status", "workloads", "workload-tasks", "rollouts"], () => wanting.update()),
    store.on("listed", () => askForOpen(store)),
    () => places.end(),
  );
}

const isWanting = (workload) => !CALM.has(workload.summary?.state ?? "");

function sentence({ status, statusAt, link, workloads }) {
  if (!status) return "Loading the cluster status.";
  const then = link.phase === "live" ? "" : `As of ${clock(statusAt)}: `;
  const health = { ok: "Healthy", degraded: "Degraded", unavailable: "Unavailable" }[status.health] ?? status.health;
  const lead = link.phase === "live" && !link.leader ? "no leader; " : "";
  const nodes = `${status.nodesReady ?? 0} of ${count(Number(status.nodesTotal ?? 0), "node")} ready`;
  const tasks = `${status.tasksRunning ?? 0} of ${count(Number(status.tasksTotal ?? 0), "task")} running`;
  const wanting = [...workloads.values()].filter(isWanting).length;
  const other = wanting ? `; ${count(wanting, "workload")} not running as specified` : "";
  // Node and task states are not updated without a quorum, so show the time at which they were last current.
  const known = status.health === "unavailable" ? `as of ${clock(statusAt - 1000 * Number(status.header?.stalenessS ?? 0))}, ` : "";
  return `${then}${health}: ${lead}${known}${nodes}, ${tasks}${other}.`;
}

function showCards(list, shown, coordinators, link) {
  const names = new Set(coordinators.map((one) => one.name));
  for (const [name, card] of shown) if (!names.has(name)) { card.element.remove(); shown.delete(name); }
  for (const one of coordinators) {
    if (!shown.has(one.name)) {
      const card = makeCard(one.name);
      shown.set(one.name, card);
      list.append(card.element);
    }
    showCard(shown.get(one.name), one, link);
  }
}

function makeCard(name) {
  const parts = { role: h("span", { class: "role" }), state: h("span", {}), facts: h("p", { class: "dim" }), note: h("p", { class: "note" }) };
  parts.element = h("li", { "data-coordinator": name },
    h("div", { class: "cardline" }, h("a", { href: to("members", name) }, name), parts.role), parts.state, parts.facts, parts.note);
  return parts;
}

function showCard(card, one, link) {
  card.element.className = one.leads ? "leads" : "";
  card.element.dataset.state = one.state;
  card.element.dataset.leads = String(one.leads);
  say(card.role, one.leads ? `${one.answers ? "leader, term" : "last known leader, term"} ${link.term}` : one.role);
  card.state.className = `state ${toneOf(one.state)}`;
  say(card.state, one.state);
  const facts = [one.record?.apiAddress, one.raftLeader ? "etcd leader" : one.role === "learner" && one.lag ? `${one.lag} entries behind` : "",
    one.name === link.coordinator ? "serves this page" : ""];
  say(card.facts, facts.filter(Boolean).join(" · "));
  say(card.note, one.note);
  card.note.hidden = !one.note;
}

// The section that lists workloads that are not in their desired state.
class Wanting {
  constructor(store) {
    this._store = store;
    this._list = h("ul", { class: "wanting" });
    this.element = h("section", { id: "wanting" }, h("h2", {}, "Workloads not running as specified"), this._list);
    this.update();
  }

  update() {
    const need = (one) => (failedRollout(this._store, one) ? -1 : BY_NEED.indexOf(one.summary?.state));
    const found = [...this._store.workloads.values()].filter(isWanting).sort((a, b) => need(a) - need(b));
    this.element.hidden = !found.length;
    const shown = found.slice(0, WANTING_MAX).map((one) => [one, troubleOf(this._store, one)]);
    const text = JSON.stringify([found.length, ...shown.map(([one, trouble]) => [workloadId(one), one.summary, trouble])]);
    if (text === this._text) return;
    this._text = text;
    fill(this._list, shown.map(([{ record, summary }, trouble]) => h("li", {},
      h("a", { href: to("workloads", record.namespace, record.name) }, `${record.namespace}/${record.name}`),
      mark(word(workloadState(summary))), h("span", { class: "dim" }, `${summary.running ?? 0} of ${summary.desired ?? 0} running`),
      h("span", { class: failedRollout(this._store, { record }) ? "trouble problem" : "trouble" }, trouble))),
      found.length > shown.length ? h("li", {}, h("a", { href: "#/workloads?q=-state:running+-state:completed+-state:scaled" }, `${found.length - shown.length} more`)) : null);
  }
}

function failedRollout(store, one) {
  const rollout = store.rollouts.get(workloadId(one));
  return rollout?.phase === "ROLLOUT_PHASE_FAILED" && rollout.rollout === one.record.rolloutGeneration ? rollout : null;
}

// Return the most important problem of a workload that is not in its desired state. The workload detail page shows the
// full explanation.
function troubleOf(store, one) {
  const rollout = failedRollout(store, one);
  if (rollout) return `${FAILED}: ${rollout.reason ?? ""}`;
  const problem = problemsOf(store.status).find(({ id, kind }) => id === `${kind}/${workloadId(one)}`);
  if (problem) return plain(problem.message);
  const { summary } = one;
  const failing = store.tasksFor(workloadId(one)).filter((task) => FAILING.has(task.observed?.state) && task.observed.message);
  if (failing.length) return failing.at(-1).observed.message;
  const homeless = Number(summary.desired ?? 0) - Number(summary.active ?? 0) - Number(summary.completed ?? 0);
  return homeless > 0 ? `${count(homeless, "task")} not scheduled on a node` : "";
}
