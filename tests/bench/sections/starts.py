"""Compare the time to start 100 containers with that of an earlier release.

The releases take turns, and the order is reversed in every other round. Each measurement has new Docker engines and a
new cluster, so each release runs alone and at its own feature level.
"""

from __future__ import annotations

import compileall
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from cloudless.client.transport.level_guard import LevelGuard
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.peers.engines import NODES, Engines, read_processor_s, wait_until_idle
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import Rounds
from tests.integration.cluster import LocalCluster
from tests.integration.earlier_release import unpack

BASELINE = "0.8.0"
CONTAINERS = 100
GOAL = at_most(1.1, stretch=0.9)
MEASUREMENTS = {
    "start": f"time to start {CONTAINERS} containers",
    "docker": "CPU time of Docker",
    "agents": "CPU time of the agents and their DNS servers",
    "tools": "CPU time of the agents' nft, ip and iptables commands",
    "coordinators": "CPU time of the coordinators",
    "etcd": "CPU time of the etcd members",
}

Sample = Mapping[str, float]
"""The seconds of one round, by measurement."""


async def measure(bench: Bench) -> list[Figure]:
    require_engines()
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        trees = {"current": ROOT, BASELINE: unpack_baseline(Path(directory), BASELINE)}
        for tree in trees.values():
            compileall.compile_dir(tree / "cloudless", quiet=1)
        samples: dict[str, list[Sample]] = {release: [] for release in trees}
        for number in range(bench.rounds):
            for release in reversed(trees) if number % 2 else trees:
                sample = await run_with_engines(NODES, partial(_start_containers, bench, trees[release]))
                bench.say(f"{release}: " + ", ".join(f"{name} {sample[name]:.2f} s" for name in MEASUREMENTS))
                samples[release].append(sample)
    return list(build_figures(samples["current"], samples[BASELINE]))


def unpack_baseline(directory: Path, release: str) -> Path:
    try:
        return unpack(directory, release)
    except (pytest.skip.Exception, pytest.fail.Exception) as error:
        raise Lacking(f"cannot extract release {release}; run this section in a full git clone") from error


def _start_containers(bench: Bench, tree: Path, engines: Engines, cluster: LocalCluster) -> Sample:
    # The harness signs in with the current client, which refuses a cluster as old as the baseline.
    with closing(cluster), patch.object(LevelGuard, "check"):
        ours = Ours(engines, cluster, calm_s=0.0, tree=tree)
        ours.start()
        rounds = Rounds(bench, engines, ours)
        rounds.warm_up("warm")
        wait_until_idle()
        before_s = read_processor_s()
        started_ns, running_ns = rounds.start("many", bench.size(CONTAINERS))
        used_s = read_processor_s() - before_s
        return {name: used_s[name] for name in MEASUREMENTS} | {"start": (running_ns - started_ns) / 1e9}


def build_figures(current: Sequence[Sample], baseline: Sequence[Sample]) -> Iterator[Figure]:
    for name, text in MEASUREMENTS.items():
        current_s, baseline_s = (tuple(sample[name] for sample in samples) for samples in (current, baseline))
        yield Figure(name, text, "s", current_s)
        yield Figure(f"{name}_baseline", f"{text} (release {BASELINE})", "s", baseline_s)
        if name == "start":
            yield ratio("start_ratio", f"{text}, relative to release {BASELINE}", current_s, baseline_s, GOAL)
