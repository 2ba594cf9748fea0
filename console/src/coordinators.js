// Build the list of coordinators from three sources. Watch messages identify the leader, the cluster status shows which
// coordinators the connected coordinator can reach, and the member list provides etcd membership and Raft lag.

import { proxied } from "./api.js";

const STALE_S = 2;

export function coordinatorsOf(store) {
  const { status, members, link } = store;
  const known = new Map((status?.coordinators ?? []).map((one) => [one.record.id, one]));
  const named = new Map(members.map((member) => [member.name || member.id, member]));
  const names = [...new Set([...named.keys(), ...known.keys()])].sort();
  return names.map((name) => describe(name, known.get(name), named.get(name), link, Boolean(status)));
}

function describe(name, entry, member, link, asked) {
  // A lost direct connection means that the coordinator is unreachable. Behind a proxy, the proxy itself may have
  // failed.
  const gone = link.phase === "lost" && !proxied() && link.coordinator === name;
  const answers = !gone && Boolean(entry?.linked);
  const learner = member ? Boolean(member.learner) : entry?.memberRole === "learner";
  return {
    name, answers, learner, member, record: entry?.record ?? null,
    leads: link.leader === name,
    role: learner ? "learner" : "voter",
    state: answers && link.coordinator === name && late(link) ? "stale" : stateOf(answers, entry, member, asked),
    note: member?.note ?? "",
    lag: member && Number(member.raftLag ?? 0) >= 0 ? Number(member.raftLag ?? 0) : null,
    raftLeader: Boolean(member?.raftLeader),
  };
}

function stateOf(answers, entry, member, asked) {
  const health = member?.health ?? "";
  if (answers) return ["silent", "dead", ""].includes(health) ? "healthy" : health;
  if (!entry && ["starting", "catching-up", "standby", "dead"].includes(health)) return health;
  return asked ? "unreachable" : "unknown";
}

// Return whether the connected coordinator has stale data, which happens if it loses the quorum or its etcd member.
export function late(link) {
  return Number(link.staleness ?? 0) > STALE_S;
}

// Return the console URLs of the other coordinators, for use when the connected coordinator is unreachable.
export function pagesOfOthers(store) {
  const scheme = location.protocol;
  return coordinatorsOf(store)
    .filter((one) => one.record?.httpAddress && one.name !== store.link.coordinator)
    .map((one) => ({ name: one.name, href: `${scheme}//${one.record.httpAddress}/console/` }));
}
