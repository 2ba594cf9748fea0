"""Describe a test cluster as a value, and start it.

A test gets its cluster from the `cluster` fixture, and selects the spec with `with_cluster`. A fixture with a longer
scope calls `run_cluster`. To add settings, it changes them between `declare_cluster` and `start_cluster`.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path
from string import ascii_lowercase

import pytest

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.etcd.binary_lookup import SearchOptions, find
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from tests.docker_engine import DockerDaemon
from tests.free_ports import free_ports
from tests.integration.cluster import COORDINATORS, LocalCluster, Place, Process
from tests.integration.timers import GENEROUS, Timers
from tests.integration.trusted import Plain, Trusted
from tests.restic_repository import write_wrapper

AGENTS = ("agent-1", "agent-2", "agent-3")


class Isolation(Enum):
    """How the `cluster` fixture separates a test from the previous test with the same spec."""

    NEW_CLUSTER = auto()
    RESET = auto()
    """The tests share a cluster, whose records are restored to their initial state."""
    NAMESPACE = auto()
    """The tests share a cluster, and each uses its own namespace and user names. Only the workloads are deleted."""


@dataclass(frozen=True)
class ClusterSpec:
    coordinators: int = len(COORDINATORS)
    agents: tuple[str, ...] = AGENTS
    zoned: bool = False
    """Each agent has its own zone: zone-a, zone-b and so on. Otherwise, all agents are in zone-a."""
    cpu_cores: int = 2
    tls: bool = False
    docker: bool = False
    """All agents use the tests' Docker engine."""
    proxy: bool = False
    """The first agent can run Caddy, on free ports."""
    quick_restic: bool = False
    """Local backup repositories are created without restic's slow key derivation."""
    timers: Timers = GENEROUS
    isolation: Isolation = Isolation.NEW_CLUSTER


STANDARD = ClusterSpec(zoned=True, cpu_cores=4, isolation=Isolation.RESET)
"""The spec of the `cluster` fixture, unless a test selects another."""


def with_cluster(spec: ClusterSpec) -> pytest.MarkDecorator:
    """Return a marker that selects the spec of the `cluster` fixture."""
    return pytest.mark.cluster_spec(spec)


def with_timers(timers: Timers) -> pytest.MarkDecorator:
    """Return a marker that selects the standard cluster with other timers."""
    return with_cluster(replace(STANDARD, timers=timers))


def get_spec(item: pytest.Item) -> ClusterSpec:
    marker = item.get_closest_marker("cluster_spec")
    return marker.args[0] if marker else STANDARD


def find_shared_spec(item: pytest.Item | None) -> ClusterSpec | None:
    """Return the spec of the cluster that a test shares with other tests."""
    if item is None or "cluster_pool" not in getattr(item, "fixturenames", ()):
        return None
    spec = get_spec(item)
    return None if spec.isolation is Isolation.NEW_CLUSTER else spec


@contextmanager
def run_cluster(spec: ClusterSpec, root: Path, docker_daemon: DockerDaemon | None = None) -> Iterator[LocalCluster]:
    """Yield a ready cluster, and kill its processes afterward."""
    with declare_cluster(spec, root, docker_daemon) as cluster:
        start_cluster(cluster)
        yield cluster


@contextmanager
def declare_cluster(
    spec: ClusterSpec, root: Path, docker_daemon: DockerDaemon | None = None, place: Place | None = None
) -> Iterator[LocalCluster]:
    """Yield a cluster whose processes have not started, and kill them afterward."""
    trust = Trusted(root) if spec.tls else Plain()
    with closing(LocalCluster(root, _find_etcd(), trust=trust, timers=spec.timers)) as cluster:
        if place is not None:
            cluster.place = place
        cluster.add_coordinators(COORDINATORS[: spec.coordinators])
        cluster.found_together()
        for position, name in enumerate(spec.agents):
            letter = ascii_lowercase[position if spec.zoned else 0]
            cluster.add_agent(name, zone=f"zone-{letter}", cpu_cores=spec.cpu_cores)
        if spec.docker:
            assert docker_daemon is not None, "this spec needs the docker_daemon fixture"
            for agent in cluster.agents:
                agent.settings |= {"DOCKER_ENABLED": "true", "DOCKER_HOST": docker_daemon.host}
        if spec.proxy:
            enable_proxy(cluster.agents[0])
        if spec.quick_restic:
            restic = write_wrapper(root)
            for process in cluster.processes.values():
                process.settings["RESTIC_BIN"] = restic
        yield cluster


def start_cluster(cluster: LocalCluster) -> None:
    """Start all processes, and wait until every node is ready and has connected to its Docker engine."""
    cluster.start(*(process.name for process in cluster.coordinators))
    cluster.trust.begin(cluster.coordinators)
    cluster.start(*(process.name for process in cluster.agents))
    cluster.wait_ready()
    wait_for_docker(cluster)


def wait_for_docker(cluster: LocalCluster) -> None:
    expected = {agent.name for agent in cluster.agents if agent.settings["DOCKER_ENABLED"] == "true"}

    def list_docker_nodes() -> set[str]:
        nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
        return {node.id for node in nodes if "docker" in node.info.executors}

    cluster.until(lambda: expected <= list_docker_nodes(), "the nodes can run containers")


def wait_for_pools(cluster: LocalCluster) -> None:
    def count_pools() -> int:
        nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
        return sum("protect-volumes" in node.info.capabilities for node in nodes)

    cluster.until(lambda: count_pools() == len(cluster.agents), "the nodes can store volumes with standbys")


def enable_proxy(agent: Process) -> None:
    """Let an agent run Caddy, and add its ports `http` and `https`. Call this before the agent starts."""
    agent.ports["http"], agent.ports["https"] = free_ports(2)
    agent.settings["CADDY_BIN"] = str(find_caddy())
    agent.settings["PROXY_HTTP_PORT"] = str(agent.ports["http"])
    agent.settings["PROXY_HTTPS_PORT"] = str(agent.ports["https"])


def move_agents_to(disk: Path, cluster: LocalCluster) -> None:
    """Put the data directories of the agents on another file system. Call this before the agents start."""
    for agent in cluster.agents:
        agent.data_dir = disk / agent.name
        agent.settings["DATA_DIR"] = str(agent.data_dir)


@functools.cache
def _find_etcd() -> Path:
    return find(SearchOptions()).path
