// The cluster's problems, as the coordinator lists them: root causes first, each with its severity, age, fix and
// affected objects.

import { h, say } from "../dom.js";
import { age, count, moment } from "../format.js";
import { to } from "../router.js";
import { badge, button, buttonRow } from "../ui/components.js";
import { redraw } from "../ui/live.js";
import { buildFix } from "./fixes.js";

const COLLAPSED_MAX = 4;
const OBJECTS_MAX = 6;
const OBJECTS = [
  ["coordinators", "Coordinator", (id) => to("members", id)],
  ["nodes", "Node", (id) => to("nodes", id)],
  ["workloads", "Workload", (id) => to("workloads", ...id.split("/"))],
  ["volumes", "Volume", (id) => to("volumes", ...id.split("/"))],
  ["tasks", "Task", (id) => to("tasks", id)],
];

export const problemsOf = (object) => object?.clusterProblems ?? [];

// Return a problem's message without the backticks that enclose commands, for places that show only plain text.
export const plain = (text) => text.replaceAll("`", "");

// Return the problems that affect a workload, preceded by their causes. A problem in the status lists only its first
// workloads, so the problems that the workload's explanation names are selected too.
export function problemsOfWorkload(status, id, explained) {
  const named = problemsOf(status).filter((problem) => problem.workloads?.includes(id));
  const selected = [...named, ...problemsOf(explained)];
  const ids = new Set(selected.flatMap((problem) => [problem.id, ...(problem.causes ?? [])]));
  const listed = problemsOf(status).filter((problem) => ids.has(problem.id));
  if (!Number(status?.clusterProblemsOmitted ?? 0)) return listed;
  return [...listed, ...problemsOf(explained).filter((problem) => !listed.some((other) => other.id === problem.id))];
}

export class ProblemList {
  // With `criticalFirst`, outages and their actions come before their causes.
  constructor(context, { criticalFirst = false } = {}) {
    this._criticalFirst = criticalFirst;
    this._context = context;
    this._expanded = false;
    this.element = h("ul", { class: "problems", "aria-label": "Problems" });
  }

  // `omitted` counts the problems that the coordinator did not send. The elements are replaced only if the problems
  // have changed, so that a user can select and copy a command.
  update(problems, omitted = 0) {
    this._latest = [problems, omitted];
    const sorted = moveWarningsLast(problems);
    if (this._criticalFirst) sorted.sort((a, b) => (b.severity === "critical") - (a.severity === "critical"));
    const collapsed = selectCollapsed(sorted);
    const shown = this._expanded ? sorted : collapsed;
    const content = JSON.stringify([shown, problems.length, omitted]);
    if (content !== this._content) {
      this._content = content;
      redraw(this.element, shown.map((problem) => item(this._context, problem)),
        this._buildFooter(problems.length - collapsed.length, Number(omitted)));
    }
    for (const time of this.element.querySelectorAll("time")) say(time, `for ${age(time.dataset.sinceMs)}`);
  }

  _buildFooter(collapsible, omitted) {
    if (collapsible <= 0 && !omitted) return null;
    const toggle = () => {
      this._expanded = !this._expanded;
      this.update(...this._latest);
      this.element.querySelector(".more button").focus();
    };
    const label = this._expanded ? "Show fewer problems" : `Show ${count(collapsible, "more problem")}`;
    return h("li", { class: "more dim" }, collapsible > 0 && button(label, toggle, { kind: "plain" }),
      omitted > 0 && `${count(omitted, "further problem is", "further problems are")} not listed.`);
  }
}

// A collapsed list shows the first problems, their causes, and every failover, because a failover can lose writes.
function selectCollapsed(problems) {
  const ids = new Set(problems.slice(0, COLLAPSED_MAX).flatMap((problem) => [problem.id, ...(problem.causes ?? [])]));
  return problems.filter((problem) => ids.has(problem.id) || problem.kind === "volume-failed-over");
}

// A collapsed list must not hide an error behind warnings. A warning that causes another problem keeps its position.
function moveWarningsLast(problems) {
  const causes = new Set(problems.flatMap((problem) => problem.causes ?? []));
  const isMinor = (problem) => problem.severity === "warning" && !causes.has(problem.id);
  return problems.toSorted((a, b) => isMinor(a) - isMinor(b));
}

function item(context, problem) {
  const { text, controls } = buildFix(context, problem);
  const sinceMs = Number(problem.sinceMs);
  const since = sinceMs > 0 && h("time", { title: moment(sinceMs), "data-since-ms": sinceMs }, `for ${age(sinceMs)}`);
  return h("li", { "data-problem": problem.id, "data-key": problem.id },
    h("div", { class: "severity dim" }, badge(problem.severity), since),
    h("div", {},
      h("p", {}, h("strong", {}, withCode(toSentence(problem)))),
      h("p", { class: "fix" }, text),
      h("p", { class: "affected dim" },
        problem.namespace && affected([problem.namespace], "Project", (id) => to("projects", id)),
        OBJECTS.map(([field, label, link]) => affected(problem[field] ?? [], label, link)))),
    buttonRow(controls));
}

// Capitalize a problem's message unless it starts with a name, and end it with a period.
function toSentence({ message, nodes = [], coordinators = [] }) {
  const [first] = message.split(" ");
  const isWord = /^[a-z]+$/.test(first) && !["etcd", ...nodes, ...coordinators].includes(first);
  return (isWord ? message[0].toUpperCase() + message.slice(1) : message) + (/[.!?…]$/.test(message) ? "" : ".");
}

function affected(ids, label, link) {
  if (!ids.length) return null;
  const names = ids.slice(0, OBJECTS_MAX).map((id, index) => [index ? ", " : "", h("a", { href: link(id) }, id)]);
  return h("span", {}, `${label}${ids.length > 1 ? "s" : ""}: `, names, ids.length > OBJECTS_MAX ? ", …" : "");
}

// Show the parts of a text that are enclosed in backticks as code. Every part is inserted as text, never as markup.
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
