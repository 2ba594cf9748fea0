// The node list, and the node detail page with the node's tasks and resource usage.

import { ActionBar, NODE } from "../actions.js";
import { get } from "../api.js";
import { h } from "../dom.js";
import { Facts, Loaded, Page, heading, none, section } from "../facts.js";
import { ended } from "../fold.js";
import { age, bytes, cores, megabytes, moment, word } from "../format.js";
import { to } from "../router.js";
import { Table } from "../table.js";
import { LazyView } from "../ui/lazy.js";
import { eventsOf } from "./events.js";
import { ProblemList, plain, problemsOf } from "../problems/list.js";
import { taskTable } from "./tasks.js";

const USAGE_MS = 5000;
const whyAway = (node) => (node.phase === "OFFLINE" ? node.status?.reason ?? "" : "");
const zoneOf = (node) => [node.info?.region, node.info?.zone].filter(Boolean).join(" / ");

export function nodes({ store }, parts, values) {
  const table = new Table({
    isLoaded: () => store.listed,
    name: "Nodes", values, rows: () => [...store.nodes.values()], keyOf: (node) => node.id,
    empty: "No nodes yet. To add one, create a token under Settings > Tokens.",
    columns: [
      { key: "name", title: "Name", cell: (node) => node.id, href: (node) => to("nodes", node.id) },
      { key: "state", title: "State", cell: (node) => (node.phase ?? "").toLowerCase(), tone: (node) => node.phase },
      { key: "zone", title: "Region / zone", cell: zoneOf },
      { key: "type", title: "Type", cell: (node) => node.info?.type ?? "" },
      { key: "tasks", title: "Tasks", kind: "number", cell: (node) => node.tasksLive ?? 0, sort: (node) => Number(node.tasksLive ?? 0) },
      { key: "cpu", title: "Free cores", kind: "number", cell: (node) => `${cores(node.free?.cpuMillicores)} of ${cores(node.info?.capacity?.cpuMillicores)}`, sort: (node) => Number(node.free?.cpuMillicores ?? 0) },
      { key: "memory", title: "Free memory", kind: "number", cell: (node) => megabytes(node.free?.memoryMb), sort: (node) => Number(node.free?.memoryMb ?? 0) },
      { key: "version", title: "Version", cell: (node) => node.info?.version ?? "" },
      { key: "note", title: "Note", kind: "wide", cell: (node) => problemsOf(node).map((problem) => plain(problem.message)).join("; ") || whyAway(node) },
    ],
  });
  const page = new Page("Nodes", h("h1", {}, "Nodes"), table.element);
  page.take = (next) => table.take(next);
  return page.also(store.on(["nodes", "listed"], () => table.update()), () => table.end());
}

export function node({ store, access, announce }, { id }) {
  const bar = new ActionBar(access, NODE, { nodeId: id }, announce);
  const facts = new Facts([
    ["State", (one) => one.phase, "state"],
    ["Since", (one) => (one.status?.sinceMs ? `${age(one.status.sinceMs)}, ${word(one.status.reachability, "REACHABILITY_")}` : "")],
    ["Reason", whyAway],
    ["Region / zone", zoneOf],
    ["Type", (one) => one.info?.type ?? ""],
    ["Address", (one) => one.info?.address ?? "", "id"],
    ["Cores", (one) => `${cores(one.free?.cpuMillicores)} free of ${cores(one.info?.capacity?.cpuMillicores)}`],
    ["Memory", (one) => `${megabytes(one.free?.memoryMb)} free of ${megabytes(one.info?.capacity?.memoryMb)}`],
    ["Storage", (one) => `${megabytes(one.free?.storageMb)} free of ${megabytes(one.info?.capacity?.storageMb)}`],
    ["Executors", (one) => (one.info?.executors ?? []).join(", ")],
    ["Labels", (one) => pairs({ ...one.info?.labels, ...one.spec?.labels })],
    ["Taints", (one) => (one.spec?.taints ?? []).map((taint) => `${taint.key}${taint.value ? `=${taint.value}` : ""}:${word(taint.effect, "TAINT_EFFECT_")}`).join(", ")],
    ["Reliability", (one) => (one.status?.reliability === undefined ? "" : `${Math.round(one.status.reliability * 100)} %`)],
    ["Unsupported", (one) => pairs(one.info?.unable ?? {}, ": ")],
    ["Proxy ports", (one) => [one.info?.network?.httpPort, one.info?.network?.httpsPort].filter(Number).join(", ")],
    ["Proxy error", (one) => one.info?.network?.proxyFault ?? ""],
    ["Network error", (one) => one.info?.network?.kernelFault ?? ""],
    ["DNS error", (one) => one.info?.network?.namesFault ?? ""],
    ["Port errors", (one) => pairs(one.info?.network?.portFaults ?? {}, ": ")],
    ["Firewall fixes", (one) => (one.info?.network?.firewallCures ?? []).join("; "), "id"],
    ["Version", (one) => one.info?.version ?? ""],
    ["Enrolled", (one) => moment(one.info?.enrolledAtMs)],
  ]);
  const absent = h("p", { class: "dim" }, "There is no node with this name.");
  const problems = new ProblemList({ store, access, announce });
  const update = () => {
    const one = store.nodes.get(id);
    problems.update(problemsOf(one));
    absent.hidden = Boolean(one) || !store.listed;
    facts.update(one);
    bar.update(one);
  };
  const usage = new Loaded("Resource usage", async () => {
    const answer = await get("/v1/usage/nodes", { nodeIds: id });
    const found = (answer.nodes ?? [])[0];
    return found ? nodeUsage(found) : none("No usage data.");
  }, { every: USAGE_MS });
  const tasks = taskTable(store, "Task", () => store.tasksOn(id).filter((task) => !ended(task)), {}, ["node"]);
  const graphs = new LazyView("graphs/sections.js#nodeGraphs", id);
  const events = eventsOf({ store, access }, [`node/${id}`]);
  update();
  return new Page(id, heading(id, h("a", { href: "#/nodes" }, "Nodes")), bar.element, absent, problems.element, facts.element,
    usage.element, graphs.element, section("Tasks", tasks.element), events.element)
    .also(store.on(["nodes", "status"], update), store.on("node-tasks", (changes) => changes.get("node-tasks").has(id) && tasks.update()),
      store.on("listed", () => tasks.update()), () => usage.end(), () => graphs.end(), () => tasks.end(), () => events.end());
}

function nodeUsage({ usage, diskFreeBytes, diskTotalBytes }) {
  const facts = new Facts([
    ["Cores", (one) => (Number(one?.cpuMillicores ?? 0) < 0 ? "unknown" : cores(one?.cpuMillicores))],
    ["Memory", (one) => bytes(one?.memoryBytes ?? 0)],
    ["Disk", () => `${bytes(diskFreeBytes ?? 0)} free of ${bytes(diskTotalBytes ?? 0)}`],
  ]);
  facts.update(usage ?? {});
  return facts.element;
}

const pairs = (values, between = "=") => Object.entries(values).map(([key, value]) => `${key}${between}${value}`).join(", ");
