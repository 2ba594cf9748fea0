"""How docs/reference/performance.md shows the figures: headings, a few words, and tables.

Figures are named as in docs/results/bench.json. One that stands in no table here is shown only if it misses its goal.
How a section measures is in the docstring of its module.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Table:
    """Column headings with their units, and rows: a label, then names of figures ("": an empty cell).

    `text` stands above it.
    """

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    text: str = ""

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


def _beside(label: str, name: str, *, swarm: bool = True) -> tuple[str, ...]:
    return label, name, f"{name}_swarm" if swarm else "", f"{name}_ratio"


def _growth(what: str, sizes: tuple[int, ...]) -> Table:
    costs = {"memory": "memory, MB", "idle": "idle, % of a processor", "takeover": "takeover, ms", "list": "list, ms"}
    rows = (
        (label, *(f"{cost}_{size}_{what}" for size in sizes)) for cost, label in (costs | {"plan": "plan, ms"}).items()
    )
    return Table((what, *(f"{size:,}" for size in sizes)), tuple(rows))


def _costs(label: str, step: str, *, ours: bool = True) -> tuple[str, ...]:
    parts = ("client", "asked", "others", "etcd")
    return label, *(f"{step}_cpu_{part}" if ours or part in ("client", "etcd") else "" for part in parts)


_SERVERS = ("coordinator", "agent", "etcd")


def _memory(label: str, name: str, measured: tuple[str, ...] = _SERVERS) -> tuple[str, ...]:
    return label, *(f"{kind}_{name}" if kind in measured else "" for kind in _SERVERS)


_COSTS = ("processor ms", "client", "asked coordinator", "other two", "etcd")

# fmt: off
LAYOUTS = (
    Layout(("peers",), "Beside Docker Swarm",
        "Both have three managers and three nodes, with TLS, on the same engines, image and kind of bridge. "
        "cloudless keeps its leader and etcd's on different hosts. Commands need only etcd's, and wait for its "
        "election timeout when it dies. Otherwise the time is mostly the command's own.", (
        Table(("seconds", "cloudless", "Swarm", "÷ Swarm"), (
            _beside("leader killed, next command done", "failover"),
            _beside("etcd's leader killed", "raft_failover", swarm=False),
            _beside("one container runs", "one"),
            _beside("30 containers", "many_30"),
            _beside("100 containers", "many_100"),
        )),
        Table(("seconds", "cloudless", "Swarm", "÷ empty Python"), (
            _beside("list command", "list"),
            _beside("completing a name", "completion", swarm=False),
            _beside("table of 1,000 workloads", "table_1000", swarm=False),
            _beside("table of 5,000", "table_5000", swarm=False),
        )),
        Table(("MB with 100 containers, besides containerd and its shims", "cloudless", "Swarm"), (
            ("coordinator", "coordinator_memory"),
            ("etcd", "etcd_memory"),
            ("agent and name server", "agent_memory"),
            ("dockerd", "dockerd_memory", "dockerd_memory_swarm"),
        )),
        Table(("", "Python", "click", "gRPC", "protobuf", "cloudless"), (
            ("list command, ms", "python", "part_click", "part_grpc", "part_protobuf", "part_list"),
        ), "**Commands** spend half their time starting Python and its libraries. The other half includes a full TLS "
            "handshake, which gRPC cannot resume in a new process."),
        Table(("ms", ""), (
            ("command", "road_command"),
            ("storing", "road_commit"),
            ("planning", "road_plan"),
            ("assignment", "road_assignment"),
            ("journal", "road_journal"),
            ("image check", "road_image"),
            ("network", "road_network"),
            ("Docker: create", "road_create"),
            ("Docker: start", "road_start"),
        ), "**One container** waits mostly for the command and for Docker, whose time varies by half between runs. "
            "[Traces](../guides/tracing.md) of other rounds give the parts."),
        Table(("processor seconds, 100 containers", "cloudless", "Swarm"), (
            ("Docker", "docker_processor", "docker_processor_swarm"),
            ("agents", "agents_processor"),
            ("their `nft`, `ip`, `iptables`", "tools_processor"),
            ("coordinators", "coordinators_processor"),
            ("etcd", "etcd_processor"),
        ), "**Many containers** are limited by the two processors, which all nodes share. Docker's part alone fills "
            "both for most of the time that the goal allows. Unlike in 0.1.0, each container also gets a namespace's "
            "network, names and nftables rules."),
    )),
    Layout(("memory",), "Memory",
        "The first two rows alone exceed the goals of 70 and 45 MB. Modules for volumes, secrets, images and "
        "networking make both larger than in 0.1.0. With containers an agent adds Docker's client and a name server. "
        "etcd keeps recent writes in memory; its idle size varies by 1 MB between runs.", (
        Table(("MB", *_SERVERS), (
            _memory("mapped program files", "part_files"),
            _memory("Python and libraries", "part_libraries", _SERVERS[:2]),
            _memory("cloudless modules", "part_modules", _SERVERS[:2]),
            _memory("connections and state", "part_work"),
            _memory("idle, in all", "idle_memory"),
            _memory("after a minute of full-speed writes", "busy_memory", _SERVERS[::2]),
        )),
    )),
    Layout(("growth",), "Growth",
        "Cost for one coordinator. Workloads, of one task each, grow on 100 nodes; nodes grow under 100 workloads. "
        "*Takeover* lasts until a new leader has placed a new workload. Lists take one call per 1,000 "
        "entries; the longest varies tenfold between rounds.", (
        _growth("workloads", (100, 1_000, 10_000)),
        _growth("nodes", (3, 100, 1_000)),
    )),
    Layout(("failover",), "Failover",
        "Faults of `cloudless dev drill`, under load. etcd's election timeout is random, so figures vary up to "
        "twofold.", (
        Table(("killed", "no writes, s", "÷ bare etcd"), (
            ("leader of bare etcd", "raw_gap"),
            ("leading coordinator", "kill_leader_write_gap", "kill_leader_to_raw_p50"),
            ("etcd's leader", "kill_raft_leader_write_gap", "kill_raft_leader_to_raw_p50"),
        )),
        Table(("in all faults", ""), (("writes lost", "writes_lost"), ("tasks restarted", "tasks_restarted"))),
    )),
    Layout(("writes",), "Writes",
        "An apply is answered when a majority of etcd has it on disk; so is a node's cordon. Empty calls are "
        "bare gRPC. Rounds vary by a fifth. Machines differ more: at 64 in flight, version 0.1.0 scored 0.21 "
        "elsewhere, 0.08 here.", (
        Table(("", "per second", "÷"), (
            ("1 in flight, ÷ raw puts", "apply_1", "apply_1_to_raw"),
            ("64 in flight, ÷ empty calls", "apply_64", "apply_64_to_echo"),
            ("batches of 100, ÷ raw puts", "batches", "batched_to_raw"),
            ("task reports, ÷ raw puts", "own", "own_to_raw"),
        )),
        Table(_COSTS, (
            _costs("raw put", "raw_1", ours=False),
            _costs("apply, 1", "apply_1"),
            _costs("apply, 64", "apply_64"),
            _costs("batched", "batches"),
        ), "The processors are the limit: beside a raw put's work, three coordinators decode and index each change."),
    )),
    Layout(("reads",), "Reads",
        "A linearizable read adds a call to etcd. Rounds vary by a fifth. Machines differ more: for such gets, "
        "version 0.1.0 scored 0.5 elsewhere, 0.32 here.", (
        Table(("", "stale", "linearizable"), (
            ("gets ÷ empty calls", "stale_to_echo", "linearizable_to_echo"),
            ("lists of 1,000 ÷ etcd's range", "list_stale_to_range", "list_linearizable_to_range"),
        )),
    )),
    Layout(("watch",), "Watches", "", (
        Table(("5,000 changes a second", "p50, ms", "slowest p99, ms"), (
            ("until a coordinator has one", "replica_lag_p50", "replica_lag_worst"),
        )),
    )),
    Layout(("agents",), "Many agents",
        "All are simulated in one process. Replicas are spread over nodes by default, which costs three messages for "
        "nearly every task. Packed ones (`spreadTopology: none`, the default of 0.1.0) share them. Memory includes the "
        "service map, new since then.", (
        Table(("", ""), (
            ("1,000 agents: tasks placed per second, spread", "placed"),
            ("packed", "placed_packed"),
            ("5,000 agents: coordinator, MB", "coordinator_rss"),
            ("leader killed: all have two sessions again, s", "both"),
            ("nodes marked unreachable", "unreachable"),
        )),
    )),
    Layout(("scheduler",), "Scheduler", "", (
        Table(("tasks placed per second", "5,000 nodes", "10,000 nodes"), (
            ("1 workload of 10,000", "place_one_5000", "place_one_10000"),
            ("1,000 workloads of 10", "place_thousand_5000", "place_thousand_10000"),
        )),
    )),
    Layout(("startup",), "Start", "", (
        Table(("ready after", "s", "MB"), (
            ("coordinator with 100,000 tasks", "load", "load_memory"),
            ("`cloudless dev up`", "dev_up"),
        )),
    )),
    Layout(("services",), "Service addresses and HTTPS",
        "200 services with a route each and 1,000 tasks on three nodes.", (
        Table(("slowest, s", "in every kernel", "in every proxy"), (
            ("an endpoint is gone, from `apply`", "gone_kernel_max", "gone_proxy_max"),
            ("a new task answers, from its start", "new_kernel_max", "new_proxy_max"),
        )),
        Table(("", "per second", "÷ plain nftables or Caddy"), (
            ("connections to a service address", "connections", "connections_to_plain"),
            ("GET over HTTPS", "gets", "gets_to_plain"),
            ("POST over HTTPS", "posts", "posts_to_plain"),
        )),
    )),
)
# fmt: on
