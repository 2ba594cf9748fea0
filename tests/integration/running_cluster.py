"""Start a cluster of three coordinators and some agents, and wait until it is ready."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.integration.cluster import LocalCluster
from tests.integration.timers import GENEROUS, Timers

AGENTS = {"agent-1": "zone-a", "agent-2": "zone-b", "agent-3": "zone-c"}

SettingsByProcess = Mapping[str, Mapping[str, str]]


@contextmanager
def run_cluster(
    root: Path,
    etcd_binary: Path,
    agents: Mapping[str, str],
    cpu_cores: int = 4,
    timers: Timers = GENEROUS,
    settings: SettingsByProcess | None = None,
) -> Iterator[LocalCluster]:
    """Run a cluster with these agents (name → zone) until the block ends."""
    cluster = LocalCluster(root, etcd_binary, timers=timers)
    try:
        cluster.add_coordinators()
        cluster.found_together()
        for name, zone in agents.items():
            cluster.add_agent(name, zone=zone, cpu_cores=cpu_cores)
        for name, overrides in (settings or {}).items():
            cluster.processes[name].settings |= overrides
        cluster.start(*cluster.processes)
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.close()
