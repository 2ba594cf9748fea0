"""Whom a coordinator without a cluster finds to ask, and what it makes of who answers."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.etcd_process.coordinator_address_cache import CoordinatorCache
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.seeds.dns_lookup import LookupFailed, LookupKind, LookupRecord, LookupResult
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery, describe_failures
from cloudless.core.cluster.seeds.address_cache import AGE_MAX_MS, KnownCoordinator
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings
from tests.waiting import DEADLINE_S

NOW_MS = SystemClock().wall_ms()


class World:
    """Who answers where, and what DNS says."""

    def __init__(self) -> None:
        self.at: dict[str, pb.GetFormationResponse] = {}
        self.names: dict[str, list[str]] = {}
        self.hangs = False

    async def answer(self, addresses: Iterable[str]) -> dict[str, pb.GetFormationResponse]:
        return {address: self.at[address] for address in addresses if address in self.at}

    async def resolve(self, name: str, kind: LookupKind) -> LookupResult:
        if self.hangs:
            await asyncio.sleep(3600)
        if name not in self.names:
            raise LookupFailed("there is no such name")
        return LookupResult(tuple(LookupRecord(host) for host in self.names[name] if kind is LookupKind.A), 60)

    def neighbours(self, path: Path, *seeds: str) -> PeerDiscovery:
        settings = CoordinatorSettings(node_id="c1", advertise_address="a:1", join_addresses=seeds, data_dir=path)
        return PeerDiscovery(settings, DataDir(path), self.answer, self)


def answer(id: str, phase: str = "member", cluster: str = "x", instance: str = "") -> pb.GetFormationResponse:
    return pb.GetFormationResponse(
        node_id=id, phase=phase, etcd_cluster_id=cluster, instance_id=instance or f"i-{id}",
    )  # fmt: skip


@pytest.fixture(autouse=True)
def _wait_for_all_seeds(monkeypatch):
    monkeypatch.setattr("cloudless.coordinator.cluster.bootstrap.discovery.SEEDS_WAIT_S", DEADLINE_S)


async def test_seeds_and_learned_addresses_are_queried_and_the_own_address_is_recognized_by_the_response(
    tmp_path: Path,
) -> None:
    world = World()
    world.names["all.example.org"] = ["10.0.0.1", "10.0.0.2"]
    learned = (
        KnownCoordinator("c1", "old:1", NOW_MS),
        KnownCoordinator("c3", "c:1", NOW_MS),
        KnownCoordinator("c4", "d:1", NOW_MS - 2 * AGE_MAX_MS),
    )
    CoordinatorCache("x", learned).write(DataDir(tmp_path).coordinators)
    one = world.neighbours(tmp_path, "dns+all.example.org:1", "a:1", "b:1")
    assert sorted(await one.addresses()) == ["10.0.0.1:1", "10.0.0.2:1", "b:1", "c:1"]
    world.at = {
        "10.0.0.1:1": answer("c1", "fresh", "", one.instance_id),
        "10.0.0.2:1": answer("c2"),
        "b:1": answer("c5", "fresh", ""),
    }
    round = await one.query()
    assert (round.responders.own, round.members, round.unresponsive) == (("10.0.0.1:1",), ["10.0.0.2:1"], ["c:1"])
    assert one.saved_addresses() == ["c:1"]
    assert describe_failures(round, {"10.0.0.2:1": "not now"}, one.unresolved()) == (
        "10.0.0.2:1: not now; b:1: coordinator c5 is not a cluster member; c:1: no response; "
        "10.0.0.1:1: this coordinator's own address"
    )


async def test_known_peers_are_not_delayed_by_dns_and_an_unresolved_seed_counts_as_a_possible_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # Restore the short wait for seeds.
    world = World()
    world.at = {"b:1": answer("c2")}
    world.hangs = True
    one = world.neighbours(tmp_path, "dns+all.example.org:1", "b:1")
    async with asyncio.timeout(DEADLINE_S):
        assert (await one.query()).members == ["b:1"]
    assert one.unresolved() == ["dns+all.example.org:1 (lookup failed: not resolved yet)"]


async def test_a_node_of_another_start_under_our_id_is_not_ourselves(tmp_path: Path) -> None:
    world = World()
    one = world.neighbours(tmp_path, "b:1")
    world.at = {"b:1": answer("c1", instance="another start")}
    assert (await one.query()).members == ["b:1"]


async def test_nobody_to_ask_is_said_so_and_a_name_nobody_knows_is_somebody(tmp_path: Path) -> None:
    world = World()
    nobody = world.neighbours(tmp_path, "a:1")
    assert not nobody.has_peers
    assert describe_failures(await nobody.query(), {}, []) == "no other coordinator is known"
    unknown = world.neighbours(tmp_path, "dns+gone.example.org:1")
    assert unknown.has_peers
    said = describe_failures(await unknown.query(), {}, unknown.unresolved())
    assert said == "dns+gone.example.org:1 (lookup failed: gone.example.org: there is no such name)"


async def test_a_node_that_belonged_to_a_cluster_is_not_let_into_another(tmp_path: Path) -> None:
    world = World()
    world.at = {"b:1": answer("c2", cluster="other"), "c:1": answer("c3", "lost", "x")}
    Marker(state=MarkerState.BOOTSTRAPPED, cluster_id="x").write(DataDir(tmp_path).marker)
    round = await world.neighbours(tmp_path, "b:1", "c:1").query()
    assert round.members == []
    assert (
        round.responders.refusal
        == "this node belongs to cluster x, but the configured addresses belong to another cluster: other at b:1"
    )


async def test_a_directory_of_an_earlier_version_still_leads_to_the_others(tmp_path: Path) -> None:
    LogProgress(addresses={"c2": "b:1"}).write(DataDir(tmp_path).progress)
    assert await World().neighbours(tmp_path).addresses() == ["b:1"]


async def test_a_seed_that_points_to_this_coordinator_does_not_hide_peers_on_the_uncommon_port(tmp_path: Path) -> None:
    world = World()
    discovery = world.neighbours(tmp_path, "10.0.0.1:8080", "10.0.0.2:8080")
    world.at = {"10.0.0.1:8080": answer("c1", "fresh", "", discovery.instance_id), "10.0.0.2:7380": answer("c2")}
    assert (await discovery.query()).members == ["10.0.0.2:7380"]
