// The cluster's problems, as the coordinator lists them: root causes first, each with its severity, age, fix and
// affected objects.

import { fill, h, say } from "../dom.js";
import { mark } from "../facts.js";
import { age, moment } from "../format.js";
import { to } from "../router.js";

const SHOWN_MAX = 20;
const OBJECTS_MAX = 6;
const OBJECTS = [
  ["coordinators", "Coordinator", (id) => to("members", id)],
  ["nodes", "Node", (id) => to("nodes", id)],
  ["workloads", "Workload", (id) => to("workloads", ...id.split("/"))],
  ["volumes", "Volume", null],
  ["tasks", "Task", (id) => to("tasks", id)],
];

export const problemsOf = (object) => object?.clusterProblems ?? [];

// Return a problem's message without the backticks that enclose commands, for places that show only plain text.
export const plain = (text) => text.replaceAll("`", "");

// Return the problems that affect a workload, preceded by their causes. A problem in the status lists only its first
// workloads, so the problems that the workload's explanation names are selected too.
export function problemsOfWorkload(status, id, explained) {
  const selected = [...problemsOf(status).filter((problem) => problem.workloads?.includes(id)), ...problemsOf(explained)];
  const ids = new Set(selected.flatMap((problem) => [problem.id, ...(problem.causes ?? [])]));
  const listed = problemsOf(status).filter((problem) => ids.has(problem.id));
  if (!Number(status?.clusterProblemsOmitted ?? 0)) return listed;
  return [...listed, ...problemsOf(explained).filter((problem) => !listed.some((other) => other.id === problem.id))];
}

export class ProblemList {
  constructor() {
    this.element = h("ul", { class: "problems", "aria-label": "Problems" });
    this._ages = [];
  }

  // `omitted` counts the problems that the coordinator did not send. The elements are replaced only if the problems
  // have changed, so that a user can select and copy a command.
  update(problems, omitted = 0) {
    const shown = problems.slice(0, SHOWN_MAX);
    const hidden = problems.length - shown.length + Number(omitted);
    const content = JSON.stringify([shown, hidden]);
    if (content !== this._content) {
      this._content = content;
      this._ages = shown.map((problem) => [problem.sinceMs, h("time", { class: "dim", title: moment(problem.sinceMs) })]);
      fill(this.element, shown.map((problem, index) => item(problem, this._ages[index][1])),
        hidden ? h("li", { class: "dim" }, `and ${hidden} more`) : null);
    }
    for (const [sinceMs, element] of this._ages) say(element, Number(sinceMs) ? `for ${age(sinceMs)}` : "");
  }
}

function item(problem, since) {
  return h("li", { "data-problem": problem.id },
    mark(problem.severity),
    h("div", {},
      h("p", {}, h("strong", {}, withCode(problem.message)), " ", since),
      problem.fix ? h("p", { class: "fix" }, withCode(problem.fix)) : null,
      h("p", { class: "affected dim" }, OBJECTS.map(([field, label, link]) => affected(problem[field] ?? [], label, link)))));
}

function affected(ids, label, link) {
  if (!ids.length) return null;
  const names = ids.slice(0, OBJECTS_MAX).map((id, index) => [index ? ", " : "", link ? h("a", { href: link(id) }, id) : id]);
  return h("span", {}, `${label}${ids.length > 1 ? "s" : ""}: `, names, ids.length > OBJECTS_MAX ? ", …" : "");
}

// Show the parts of a text that are enclosed in backticks as code. Every part is inserted as text, never as markup.
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
