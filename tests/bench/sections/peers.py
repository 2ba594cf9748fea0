"""Docker Swarm beside cloudless: one after the other on the same three engines, with the same image and network.

Needs root and Docker, and touches neither this machine's engine nor its network: all runs in a sandbox, which ends
with the process that measures. `--only` takes `one`, `many`, `list` and `failover`, also after the
name of a peer: `--only "cloudless many"`.

Swarm has one leader. cloudless has two, on different hosts, and each is killed: a write needs only that of etcd.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator
from contextlib import closing
from functools import partial

from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.peers.engines import NODES, Engines
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import MANY, Rounds, Taken
from tests.bench.peers.swarm import Swarm
from tests.integration.cluster import LocalCluster

MANY_GOAL = at_most(1.1, stretch=0.9)
ONE_GOAL = at_most(0.781)
FAILOVER_GOAL = at_most(0.024)
_CALM_S = 5.0
_STEPS = ("one", "many", "list", "failover")


async def measure(bench: Bench) -> list[Figure]:
    require_engines()
    return build_figures(bench, *await run_with_engines(NODES, partial(_measure_inside, bench)))


def _measure_inside(bench: Bench, engines: Engines, cluster: LocalCluster) -> tuple[Taken, Taken]:
    with closing(cluster):
        ours = _measure_ours(bench, engines, Ours(engines, cluster, _CALM_S * bench.scale))
    wanted = any(bench.wants(f"{Swarm.name} {step}") for step in _STEPS)
    return ours, _measure_swarm(bench, engines, Swarm(engines)) if wanted else {}


def _measure_ours(bench: Bench, engines: Engines, ours: Ours) -> Taken:
    rounds = Rounds(bench, engines, ours)
    if not any(map(rounds.wants, _STEPS)):
        return rounds.taken
    ours.start()
    rounds.warm_up("cloudless-warm")
    rounds.time_one()
    rounds.time_listing()
    rounds.time_many()
    rounds.remove_all()
    rounds.time_failovers("failover", ours.find_leader)
    rounds.time_failovers("raft_failover", ours.find_raft_leader)
    return rounds.taken


def _measure_swarm(bench: Bench, engines: Engines, swarm: Swarm) -> Taken:
    rounds = Rounds(bench, engines, swarm)
    rounds.warm_up("swarm-warm")
    rounds.time_one()
    rounds.time_listing()
    rounds.time_many()
    if rounds.wants("failover"):
        rounds.remove_all()
        rounds.time_failovers("failover", swarm.find_leader)
    return rounds.taken


def build_figures(bench: Bench, ours: Taken, swarm: Taken) -> list[Figure]:
    """Return the figures of whatever was measured: NAME, and beside it NAME_swarm and NAME_ratio."""
    return [*_beside_swarm(bench, ours, swarm), *_memory(ours, swarm)]


def _beside_swarm(bench: Bench, ours: Taken, swarm: Taken) -> Iterator[Figure]:
    for name, text, goal in (
        ("failover", "time from killing the leader until the next command completes", FAILOVER_GOAL),
        ("one", "time to start one container", ONE_GOAL),
        *((f"many_{full}", f"time to start {bench.size(full)} containers", MANY_GOAL) for full in MANY),
    ):
        yield from _found(ours, name, text, "s")
        yield from _found(swarm, name, f"{text} (Swarm)", "s", "_swarm")
        if name in ours and name in swarm:
            under = [statistics.median(swarm[name])] * len(ours[name])
            yield ratio(f"{name}_ratio", f"{text}, relative to Swarm", ours[name], under, goal)
    text = "time from killing the etcd leader until the next command completes"
    yield from _found(ours, "raft_failover", text, "s")
    if "raft_failover" in ours and "failover" in swarm:
        under = [statistics.median(swarm["failover"])] * len(ours["raft_failover"])
        yield ratio("raft_failover_ratio", f"{text}, relative to Swarm", ours["raft_failover"], under, FAILOVER_GOAL)
    yield from _found(ours, "list", "time to list workloads", "s")
    yield from _found(swarm, "list", "time to list services (Swarm)", "s", "_swarm")


def _memory(ours: Taken, swarm: Taken) -> Iterator[Figure]:
    yield from _found(ours, "dockerd_memory", "memory used by dockerd without Swarm", "MB")
    yield from _found(swarm, "dockerd_memory", "memory used by dockerd with Swarm", "MB", "_swarm")
    for kind in ("coordinator", "etcd", "agent"):
        yield from _found(
            ours, f"{kind}_memory", f"{kind} memory with 100 containers, including helper processes", "MB"
        )


def _found(taken: Taken, name: str, text: str, unit: str, suffix: str = "") -> list[Figure]:
    return [Figure(name + suffix, text, unit, tuple(taken[name]))] if name in taken else []
