"""How docs/reference/performance.md shows the figures: headings, a few words, and tables.

Figures are named as in docs/results/bench.json. Those that stand in no table here are listed below the tables by their
own words, so that a new figure shows without a change here. How a section measures is in the docstring of its module.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Table:
    """Column headings with their units, and rows: a label, then names of figures ("": an empty cell)."""

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]

    def names(self) -> Iterator[str]:
        for _, *names in self.rows:
            yield from filter(None, names)


@dataclass(frozen=True, slots=True)
class Layout:
    """One heading of the page, with the figures of these sections of the result."""

    sections: tuple[str, ...]
    title: str
    text: str = ""
    tables: tuple[Table, ...] = ()

    def figures(self, result: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the figures of its sections by name."""
        sections = (result["sections"].get(name, {"figures": ()}) for name in self.sections)
        return {figure["name"]: figure for section in sections for figure in section["figures"]}


# fmt: off
LAYOUTS = (
    Layout(("failover",), "Failover",
        "How long writes stop after each fault of `cloudless dev drill`. Bare etcd has the same load.", (
        Table(("killed", "no writes, s", "no leader, s", "÷ bare etcd, p50", "÷ bare etcd, p99"), (
            ("leader of bare etcd", "raw_gap"),
            ("leading coordinator and its etcd", "kill_leader_write_gap", "kill_leader_leader_gap",
             "kill_leader_to_raw_p50", "kill_leader_to_raw_p99"),
            ("etcd's leader and its coordinator", "kill_raft_leader_write_gap", "", "kill_raft_leader_to_raw_p50",
             "kill_raft_leader_to_raw_p99"),
            ("none: leadership transferred", "transfer_write_gap", "transfer_leader_gap"),
        )),
        Table(("in all these faults", "count"), (
            ("acknowledged writes lost", "writes_lost"),
            ("untouched tasks restarted", "tasks_restarted"),
            ("problems found", "findings"),
        )),
    )),
    Layout(("writes",), "Writes",
        "*Apply* stores a small workload, *cordon* changes a node. Both are answered when a majority of etcd has them "
        "on disk.", (
        Table(("write, number in flight", "per second", "÷ raw puts", "÷ empty calls", "p50, ms", "p99, ms",
               "p99 ÷ raw put's"), (
            ("raw etcd put, 1", "raw_1", "", "", "raw_1_p50", "raw_1_p99"),
            ("apply, 1", "apply_1", "apply_1_to_raw", "", "apply_1_p50", "apply_1_p99", "apply_1_p99_to_raw"),
            ("cordon, 1", "cordon_1", "cordon_1_to_raw"),
            ("empty call, 64", "echo_64"),
            ("raw etcd put, 64", "raw_64", "", "", "raw_64_p50", "raw_64_p99"),
            ("apply, 64", "apply_64", "", "apply_64_to_echo", "apply_64_p50", "apply_64_p99"),
            ("apply, 64, one coordinator", "apply_64_one"),
            ("cordon, 64", "cordon_64", "", "cordon_64_to_echo"),
            ("raw etcd put, 256", "raw_256"),
            ("apply, 256", "apply_256"),
            ("apply, 12 requests of 100", "batches", "batched_to_raw"),
            ("the same, one coordinator", "batches_one"),
            ("leader's own writes", "own", "own_to_raw"),
        )),
    )),
    Layout(("reads",), "Reads", "By consistency, 64 in flight at one coordinator.", (
        Table(("get", "per second", "÷ empty calls", "p99, ms", "per second, 1 in flight"), (
            ("empty call", "echo_64"),
            ("workload, stale", "stale_64", "stale_to_echo", "stale_64_p99", "stale_1"),
            ("workload, bounded", "bounded_64", "bounded_to_echo", "bounded_64_p99", "bounded_1"),
            ("workload, linearizable", "linearizable_64", "linearizable_to_echo", "linearizable_64_p99",
             "linearizable_1"),
            ("node, stale", "stale_node_64"),
        )),
        Table(("list 1,000 workloads", "p50, ms", "etcd's range, ms", "rate ÷ etcd's"), (
            ("stale", "list_stale_p50", "range_serializable_p50", "list_stale_to_range"),
            ("linearizable", "list_linearizable_p50", "range_linearizable_p50", "list_linearizable_to_range"),
        )),
    )),
    Layout(("watch", "following"), "Watches",
        "How long after etcd's answer a change is seen, at 5,000 changes a second.", (
        Table(("seen by", "p50, ms", "p99, ms", "slowest p99, ms", "changes per second"), (
            ("coordinator's copy of the state", "replica_lag_p50", "replica_lag_p99", "replica_lag_worst",
             "replica_changes"),
            ("client of the API", "api_lag_p50", "api_lag_p99", "api_lag_worst", "api_changes"),
        )),
        Table(("clients", "half see an event after, ms", "all, ms", "events per second"), (
            ("1,000", "fan_out_first_half", "fan_out_all", "fan_out_events"),
        )),
    )),
    Layout(("agents",), "Many agents", "All simulated in one process, beside three coordinators.", (
        Table(("agents", "1,000", "5,000"), (
            ("tasks placed and acknowledged per second", "placed"),
            ("the same beside 20,000 tasks", "placed_beside"),
            ("tasks moved by mistake", "again"),
            ("processor speed, million Python additions per second", "speed"),
            ("processors used by idle coordinators", "idle_coordinators", "held_coordinators"),
            ("by their etcd", "idle_etcd", "held_etcd"),
            ("by the agents", "idle_agents", "held_agents"),
            ("coordinator's memory, MB", "", "coordinator_rss"),
        )),
        Table(("leader killed, 5,000 agents", ""), (
            ("nodes marked unreachable", "unreachable"),
            ("all agents reconnected, s", "primary"),
            ("all with a second session, s", "both"),
        )),
    )),
    Layout(("scheduler",), "Scheduler",
        "Tasks per second, without store and network. *Place* chooses nodes; *plan* is the leader's whole round.", (
        Table(("nodes", "1,000", "5,000", "10,000"), (
            *((label, *(f"{name}_{nodes}" for nodes in (1000, 5000, 10000))) for label, name in (
                ("place 1 workload of 10,000", "place_one"),
                ("place 1,000 workloads of 10", "place_thousand"),
                ("plan 1 workload of 10,000", "plan_one"),
                ("plan 100 workloads of 10", "plan_thousand"),
            )),
            ("place 1,000 with all constraints", "", "place_mixed_5000"),
        )),
        Table(("one new workload beside 20,000 tasks", "p50, ms", "p95, ms"), (
            ("plan, 5,000 nodes", "decide_mixed_5000_p50", "decide_mixed_5000_p95"),
        )),
    )),
    Layout(("memory",), "Memory",
        "The largest process of each kind, idle and after a minute of writes at full speed.", (
        Table(("process", "idle, MB", "files", "threads", "busy, MB", "files", "threads"), tuple(
            (kind, *(f"{kind}_{phase}_{what}" for phase in ("idle", "busy") for what in ("memory", "fds", "threads")))
            for kind in ("coordinator", "agent", "etcd")
        )),
    )),
    Layout(("startup",), "Start", "", (
        Table(("ready after", "s", "MB"), (
            ("coordinator with 100,000 tasks", "load", "load_memory"),
            ("`cloudless dev up`", "dev_up"),
            ("`cloudless --help`", "cli_help"),
            ("`cloudless version`", "cli_version"),
            ("empty Python program", "python"),
        )),
    )),
    Layout(("services",), "Service addresses and HTTPS",
        "200 services with a route each and 1,000 tasks on three nodes. *Plain* is one nftables rule, or Caddy with "
        "one site.", (
        Table(("until it holds", "in every kernel, s", "slowest", "in every proxy, s", "slowest"), (
            ("an endpoint is gone, from `apply`", "gone_kernel", "gone_kernel_max", "gone_proxy", "gone_proxy_max"),
            ("a new task answers, from its start", "new_kernel", "new_kernel_max", "new_proxy", "new_proxy_max"),
            ("the same from `apply`", "applied_kernel", "applied_kernel_max", "applied_proxy", "applied_proxy_max"),
        )),
        Table(("16 in flight", "per second", "plain", "÷ plain"), (
            ("new connections to a service address", "connections", "connections_plain", "connections_to_plain"),
            ("GET over HTTPS", "gets", "gets_plain", "gets_to_plain"),
            ("POST over HTTPS", "posts", "posts_plain", "posts_to_plain"),
        )),
        Table(("after that load", "agent", "name server", "proxy", "plain Caddy"), (
            ("memory, MB", "agent_rss", "names_rss", "proxy_rss", "plain_rss"),
        )),
    )),
    Layout(("telling",), "Cost of metrics and HTTP API", "Applies, 64 in flight.", (
        Table(("cluster", "per second", "CPU ms each", "rate ÷ without", "CPU ÷ without"), (
            ("without metrics", "untold_rate", "untold_cpu"),
            ("with metrics, scraped", "told_rate", "told_cpu", "rate", "cpu"),
            ("also streaming all changes", "followed_rate", "followed_cpu", "followed"),
        )),
    )),
    Layout(("transport",), "Empty gRPC calls", "Nothing served through gRPC can be faster.", (
        Table(("in flight", "per second", "p50, ms", "p99, ms"), (
            ("1 call", "echo_1", "echo_1_p50"),
            ("64 calls", "echo_64", "", "echo_64_p99"),
            ("messages on 1 stream", "stream_1"),
            ("messages on 100 streams", "stream_100"),
        )),
    )),
)
# fmt: on
