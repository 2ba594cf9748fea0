// The coordinator list and the coordinator detail page.

import { ActionBar, MEMBER } from "../actions.js";
import { coordinatorsOf } from "../coordinators.js";
import { h } from "../dom.js";
import { Facts, Loaded, Page, heading, none, section } from "../facts.js";
import { age, bytes, moment } from "../format.js";
import { to } from "../router.js";
import { Table, plainTable } from "../table.js";
import { eventsOf } from "./events.js";

export function members({ store }, parts, values) {
  const table = new Table({
    isLoaded: () => store.listed,
    name: "Coordinators", values, rows: () => coordinatorsOf(store), keyOf: (one) => one.name, empty: "No coordinators yet.",
    columns: [
      { key: "name", title: "Name", cell: (one) => one.name, href: (one) => to("members", one.name) },
      { key: "state", title: "State", cell: (one) => one.state, tone: (one) => one.state },
      { key: "role", title: "Role", cell: (one) => (one.leads ? `leader, term ${store.link.term}` : one.role) },
      { key: "behind", title: "Raft lag", kind: "number", cell: (one) => (one.lag === null ? "" : one.lag), sort: (one) => one.lag ?? -1 },
      { key: "version", title: "Version", cell: (one) => one.record?.version ?? "" },
      { key: "api", title: "API", cell: (one) => one.record?.apiAddress ?? "", kind: "id" },
      { key: "up", title: "Uptime", cell: (one) => age(one.record?.startedAtMs), sort: (one) => -Number(one.record?.startedAtMs ?? 0) },
      { key: "note", title: "Note", cell: (one) => one.note, kind: "wide" },
    ],
  });
  const joiners = new Loaded("Pending joins", async () => {
    const found = store.joiners;
    if (!found.length) return none("No pending joins.");
    return plainTable(["Coordinator", "Raft address", "Waiting for"],
      found.map((one) => [one.record.id, one.record.raftAddress ?? "", one.note ?? ""]), "Pending joins");
  });
  const page = new Page("Coordinators", h("h1", {}, "Coordinators"), table.element, joiners.element);
  page.take = (next) => table.take(next);
  return page.also(
    store.on(["status", "members", "link"], () => table.update()), store.on("joiners", () => joiners.due()),
    () => table.end(), () => joiners.end());
}

export function member({ store, access, announce }, { id }) {
  const find = () => coordinatorsOf(store).find((one) => one.name === id);
  const bar = new ActionBar(access, MEMBER, { coordinatorId: id }, announce);
  const facts = new Facts([
    ["State", (one) => one.state, "state"],
    ["Role", (one) => (one.leads ? `leader in term ${store.link.term}, ${one.role}` : one.role)],
    ["Note", (one) => one.note],
    ["etcd", (one) => (one.member ? `member ${BigInt(one.member.id).toString(16)}${one.raftLeader ? ", etcd leader" : ""}` : "")],
    ["Raft lag", (one) => (one.lag === null || one.raftLeader ? "" : `${one.lag} entries`)],
    ["API", (one) => one.record?.apiAddress ?? "", "id"],
    ["HTTP", (one) => one.record?.httpAddress ?? "", "id"],
    ["Metrics", (one) => one.record?.metricsAddress ?? "", "id"],
    ["Raft", (one) => one.record?.raftAddress ?? "", "id"],
    ["Version", (one) => (one.record ? `${one.record.version}, etcd ${one.record.etcdVersion}` : "")],
    ["Started", (one) => (one.record ? moment(one.record.startedAtMs) : "")],
  ]);
  const absent = h("p", { class: "dim" }, "There is no coordinator with this name.");
  const room = new Facts([
    ["Database", (status) => `${bytes(status.etcdDbBytes ?? 0)}, ${bytes(status.etcdDbInUseBytes ?? 0)} in use`],
    ["Quota", (status) => (Number(status.etcdQuotaBytes ?? 0) ? bytes(status.etcdQuotaBytes) : "")],
    ["Last backup", (status) => (Number(status.backup?.lastSuccessAtMs ?? 0) ? moment(status.backup.lastSuccessAtMs) : "")],
  ]);
  const store_ = section("etcd, as seen by the connected coordinator", room.element);
  const update = () => {
    const one = find();
    absent.hidden = Boolean(one);
    facts.update(one);
    bar.update(one);
    room.update(store.status);
  };
  const events = eventsOf({ store, access }, [`coordinator/${id}`, `member/${id}`]);
  update();
  return new Page(id, heading(id, h("a", { href: "#/members" }, "Coordinators")), bar.element, absent,
    facts.element, store_, events.element).also(store.on(["status", "members", "link"], update), () => events.end());
}

