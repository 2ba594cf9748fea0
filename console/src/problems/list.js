// The cluster's problems in the coordinator's order and groups, each with its severity, age, fix and affected objects.

import { openLazily } from "../changes/lazy_dialog.js";
import { h, say } from "../dom.js";
import { age, count, formatActor, moment, tone, workloadState } from "../format.js";
import { adaptMessage } from "../messages.js";
import { to } from "../router.js";
import { badge, button, buttonRow } from "../ui/components.js";
import { redraw } from "../ui/live.js";
import { buildFix } from "./fixes.js";
import { getNamespace, isSilenced, listGroups, selectOwnProblems } from "./groups.js";

const COLLAPSED_MAX = 4;
const OBJECTS_MAX = 6;
const OBJECTS = [
  ["coordinators", "Coordinator", (id) => to("members", id)],
  ["nodes", "Node", (id) => to("nodes", id)],
  ["workloads", "Service", (id) => to("workloads", ...id.split("/"))],
  ["volumes", "Volume", (id) => to("volumes", ...id.split("/"))],
  ["tasks", "Container", (id) => to("tasks", id)],
];

export const problemsOf = (object) => object?.clusterProblems ?? [];

// Return a problem's message without the backticks that enclose commands, for places that show only plain text.
export const plain = (text) => text.replaceAll("`", "");

// Return the problems that affect a workload, preceded by their causes. A problem in the status lists only its first
// workloads, so the problems that the workload's explanation names are selected too.
export function problemsOfWorkload(status, id, explained) {
  const named = problemsOf(status).filter((problem) => problem.workloads?.includes(id));
  const selected = [...named, ...problemsOf(explained)];
  const ids = new Set(selected.flatMap((problem) => [problem.id, problem.group, ...(problem.causes ?? [])]));
  const listed = problemsOf(status).filter((problem) => ids.has(problem.id));
  if (!Number(status?.clusterProblemsOmitted ?? 0)) return listed;
  return [...listed, ...problemsOf(explained).filter((problem) => !listed.some((other) => other.id === problem.id))];
}

// Return the state of a workload for display. Its tasks can be running although all requests to it fail.
export function stateWithOutages(status, id, summary) {
  const state = workloadState(summary);
  const isDown = selectOwnProblems(problemsOf(status), id).some(({ severity }) => severity === "critical");
  return isDown && tone(state) !== "bad" ? "DOWN" : state;
}

export class ProblemList {
  constructor(context) {
    this._context = context;
    this._expanded = false;
    this._openGroups = new Set();
    this.element = h("ul", { class: "problems", "aria-label": "Problems" });
  }

  // `omitted` counts the problems that the coordinator did not send. The elements are replaced only if the problems
  // have changed, so that a user can select and copy a command.
  update(problems, omitted = 0, silences = []) {
    this._latest = [problems, omitted, silences];
    const unmatched = silences.filter((silence) => !silence.matched);
    const groups = listGroups(problems);
    const collapsed = groups.filter((group, index) => index < COLLAPSED_MAX || isUrgent(group));
    const shown = this._expanded ? groups : collapsed;
    const content = JSON.stringify([shown, groups.length, omitted, unmatched, [...this._openGroups]]);
    if (content !== this._content) {
      this._content = content;
      redraw(this.element, shown.map((group) => this._buildGroup(group)),
        unmatched.map((silence) => silenceItem(this._context, silence)),
        this._buildFooter(groups.length - collapsed.length, Number(omitted)));
    }
    for (const time of this.element.querySelectorAll("time")) say(time, `for ${age(time.dataset.sinceMs)}`);
  }

  _buildGroup({ root, members }) {
    const isOpen = this._openGroups.has(root.id);
    const toggle = () => {
      if (!this._openGroups.delete(root.id)) this._openGroups.add(root.id);
      this.update(...this._latest);
      this.element.querySelector(`[data-problem="${CSS.escape(root.id)}"] .consequences button`).focus();
    };
    const hidden = members.filter((member) => !isFailover(member)).length;
    const label = `${isOpen ? "Hide" : "Show"} ${count(hidden, "consequence")}`;
    const footer = hidden > 0 && h("p", { class: "consequences" }, button(label, toggle, { kind: "plain" }));
    const shown = members.filter((member) => isOpen || isFailover(member));
    return [item(this._context, root, { footer }), shown.map((member) => item(this._context, member, { root }))];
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

// A failover can lose writes, so it is never hidden.
const isFailover = (problem) => problem.kind === "volume-failed-over";

function isUrgent({ root, members }) {
  return !isSilenced(root) && [root, ...members].some((other) => other.severity === "critical" || isFailover(other));
}

// `root` is set if the problem is shown as a consequence of that problem.
function item(context, problem, { root, footer }) {
  const { text, controls } = buildFix(context, problem);
  const sinceMs = Number(problem.sinceMs);
  const since = sinceMs > 0 && h("time", { title: moment(sinceMs), "data-since-ms": sinceMs }, `for ${age(sinceMs)}`);
  const severity = problem.groupSeverity || problem.severity;
  const badges = isSilenced(problem) ? [badge(severity, "idle"), "silenced"] : badge(severity);
  return h("li", { class: root ? "consequence" : null, "data-problem": problem.id, "data-key": problem.id },
    h("div", { class: "severity dim" }, badges, since),
    h("div", {},
      h("p", {}, h("strong", {}, withCode(toSentence({ ...problem, message: problem.headline || problem.message })))),
      h("p", { class: "fix" }, text),
      isSilenced(problem) && h("p", { class: "silence dim" }, describeSilence(problem)),
      h("p", { class: "affected dim" },
        OBJECTS.map(([field, label, link]) => affected(problem[field] ?? [], label, link))),
      footer),
    buttonRow(controls, !(root && isSilenced(root)) && silenceButton(context, problem)));
}

function silenceItem(context, { problemId: id, createdBy, untilMs, reason }) {
  const problem = { id, group: id, silencedBy: createdBy, silencedUntilMs: untilMs, silenceReason: reason };
  return h("li", { "data-silence": id, "data-key": `silence:${id}` },
    h("div", { class: "severity dim" }, badge("silenced", "idle")),
    h("div", {},
      h("p", {}, "If ", h("code", {}, id), " returns, you are notified only if it is worse than before."),
      h("p", { class: "silence dim" }, describeSilence(problem))),
    buttonRow(silenceButton(context, problem)));
}

function describeSilence({ silencedBy, silencedUntilMs, silenceReason }) {
  return `Silenced${silencedBy ? ` by ${formatActor(silencedBy)}` : ""} until ${moment(silencedUntilMs)}` +
    (silenceReason ? `: ${silenceReason}` : ".");
}

// Only the cluster status assigns groups and silences.
function silenceButton(context, problem) {
  if (!problem.group) return null;
  const { access } = context;
  const verb = isSilenced(problem) ? "Unsilence" : "Silence";
  const namespace = getNamespace(problem);
  if (access.namespaces.length && !namespace) return null;
  if (!access.may(`POST /v1/problems/${verb.toLowerCase()}`, namespace)) return null;
  const open = () => openLazily(`problems/silences.js#open${verb}`, context, problem.id);
  return button(verb, open, { kind: "plain", label: `${verb}: ${problem.id}` });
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
  return adaptMessage(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
