"""Free the common ports of real coordinators, each of which has its own loopback address."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from cloudless.client.transport.rpc_catalog import LIST_MEMBERS, PROMOTE_MEMBER
from cloudless.core.cluster.seeds.common_ports import UNCOMMON_PORTS, port_of
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest, PromoteMemberRequest
from cloudless.settings import PORT_MARKER
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster, Loopback, manifest_of

FIRST, SECOND = "coordinator-1", "coordinator-2"
COMMON_PORTS = {"api": 8080, "http": 8081, "metrics": 9090, "raft": 3000}


class OwnAddresses(Loopback):
    """Gives each coordinator the default ports on an address that no other test uses."""

    def __init__(self) -> None:
        self._network = f"127.{random.SystemRandom().randrange(1, 255)}.{random.SystemRandom().randrange(1, 255)}"

    def host_of(self, name: str) -> str:
        return f"{self._network}.{name[-1]}" if name.startswith("coordinator") else super().host_of(name)

    def ports_of(self, name: str, *uses: str) -> dict[str, int]:
        return super().ports_of(name, *uses) | (COMMON_PORTS if name.startswith("coordinator") else {})


@pytest.fixture
def pair(tmp_path, binary) -> Iterator[LocalCluster]:
    """A voter and a standby learner. They are not preloaded, because they restart by executing their command line."""
    with closing(LocalCluster(tmp_path, binary.path, place=OwnAddresses(), preloaded=False)) as cluster:
        cluster.add_coordinators([FIRST, SECOND])
        cluster.bootstrap_with(FIRST)
        cluster.start(FIRST, SECOND)
        cluster.until(lambda: describe_members(cluster)[1:] == [(SECOND, "standby", 3000)], "a standby learner")
        yield cluster


def describe_members(cluster: LocalCluster) -> list[tuple[str, str, int]]:
    members = cluster.call(LIST_MEMBERS, ListMembersRequest(), FIRST).members
    return sorted((member.name, member.health, port_of(member.peer_urls[0])) for member in members)


def list_open_ports(host: str) -> set[int]:
    def is_open(port: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((host, port)) == 0

    return set(filter(is_open, (*UNCOMMON_PORTS, *UNCOMMON_PORTS.values())))


def test_a_voter_and_a_learner_move_once_their_new_ports_are_available(pair):
    pair.add_agent("agent-1")
    pair.start("agent-1")
    pair.until(lambda: pair.phases() == {"agent-1": "READY"}, "the node is ready")
    pair.apply(manifest_of("web"), FIRST)
    pair.until(lambda: [task.state for task in pair.tasks("web", FIRST)] == ["RUNNING"], "the task runs")
    pids = pair.task_pids("agent-1")

    with socket.create_server((pair.processes[SECOND].host, 7382)):
        rejected = run_cli(pair, "cluster", "free-ports", "--yes")
    assert f"{SECOND} cannot open its new ports: cannot listen on port 7382" in rejected.text
    assert not any((process.data_dir / PORT_MARKER).exists() for process in pair.coordinators)

    for _ in range(2):
        assert "are free" in must(run_cli(pair, "cluster", "free-ports", "--yes"))
    moved = [(FIRST, "healthy", 7383), (SECOND, "standby", 7383)]
    pair.until(lambda: describe_members(pair) == moved, "both members use the new peer port")
    assert [list_open_ports(process.host) for process in pair.coordinators] == [{7380, 7381, 7382, 7383}] * 2

    pair.apply(manifest_of("later"), FIRST)
    pair.until(lambda: [task.state for task in pair.tasks("later", FIRST)] == ["RUNNING"], "the agent has reconnected")
    assert pids < pair.task_pids("agent-1")


def test_two_voters_regain_their_quorum_if_a_host_fails_right_after_it_selected_the_new_ports(pair):
    pair.call(PROMOTE_MEMBER, PromoteMemberRequest(coordinator_id=SECOND), FIRST)
    pair.wait_formed()

    pair.kill(FIRST, etcd=True)
    (pair.processes[FIRST].data_dir / PORT_MARKER).touch()
    pair.start(FIRST)

    moved = [(FIRST, "healthy", 7383), (SECOND, "healthy", 3000)]
    pair.until(lambda: describe_members(pair) == moved, "the member list has the new peer port")
    pair.until(lambda: pair.apply(manifest_of("web"), FIRST), "a write succeeds")
