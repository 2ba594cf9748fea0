"""A coordinator minds the cluster's feature level: at its start, while it runs, when another joins, and at the end."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.api.cluster.coordinator_join import Joiner, JoinHandler
from cloudless.coordinator.api.cluster.upgrade import UpgradeHandlers
from cloudless.coordinator.cluster.membership.feature_level import StartupLevelCheck, watch_feature_level
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, CoordinatorRecord, JoinRecord
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
from cloudless.errors import BootstrapRefused, Conflict, InvalidSpec, NoSpace, VersionRefused
from cloudless.ports import Delete, Put, Txn
from cloudless.rpc.codec import decode_record
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.builders import build_node
from tests.harness.faulty_store import REQUEST_LOST, Fault, always, script
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.api.state_access_fixtures import build_access
from tests.unit.coordinator.leading import Cluster, leading

SLOW = Fault(request_delay_s=0.05)


async def require_compatible_version(store, version, log_wait=lambda reason: None, peers=None, admin=None):
    """Run the startup check of c1. `peers` maps the other members to their versions, or to None if they are down."""
    peers = {} if peers is None else peers

    async def list_members():
        return [SimpleNamespace(name=name) for name in ("c1", "", *peers)]

    async def query(spare_addresses):
        running = {name: version for name, version in peers.items() if version is not None}
        known = [name for name in running if name != "spare" or "spare:1" in spare_addresses]
        return [pb.GetFormationResponse(node_id=name, version=running[name]) for name in known]

    admin = SimpleNamespace(members=list_members, **(admin or {}))
    await StartupLevelCheck(store, admin, "c1", query, log_wait).run(version)


async def read_cluster_record(cluster):
    (stored,) = (await cluster.memory.read_page(keys.CLUSTER)).kvs
    return decode_record(keys.parse(keys.CLUSTER), stored.value)


async def set_level(cluster: Cluster, level: str) -> None:
    revision = await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level=level))
    await cluster.replica.wait_for(revision, timeout_s=5)


# --- starting and running ---


@virtually
async def test_a_version_that_does_not_fit_is_refused_before_it_takes_part() -> None:
    cluster = Cluster()
    await require_compatible_version(cluster.store, "1.7.0")  # not named yet
    await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level="1.4"))
    for fits in ("1.4.0", "1.5.9", "1.6.0", "2.0.0"):
        await require_compatible_version(cluster.store, fits)
    with pytest.raises(VersionRefused) as refused:
        await require_compatible_version(cluster.store, "1.3.0")
    assert "use cloudless 1.4 or newer" in refused.value.hint


@virtually
async def test_a_store_that_does_not_answer_is_waited_for() -> None:
    cluster = Cluster()
    said: list[str] = []
    await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level="1.4"))
    cluster.store.choose = always(REQUEST_LOST, ("read_page",))
    asking = asyncio.create_task(require_compatible_version(cluster.store, "1.3.0", said.append))
    await eventually(lambda: len(said) > 2, within_s=60)
    cluster.store.choose = script()
    with pytest.raises(VersionRefused):
        await asking


@virtually
async def test_a_record_that_cannot_be_read_refuses_nobody() -> None:
    cluster = Cluster()
    await cluster.memory.txn(Txn(then=(Put(keys.CLUSTER, b"rubbish"),)), timeout_s=1)
    await require_compatible_version(cluster.store, "9.9.9")


@virtually
async def test_a_coordinator_ends_when_the_level_is_raised_beyond_it() -> None:
    async with leading() as cluster:
        watching = asyncio.create_task(watch_feature_level(cluster.replica, "1.4.2"))
        await asyncio.sleep(0)
        for fits in ("1.4", "1.3"):
            await set_level(cluster, fits)
            await asyncio.sleep(0)
            assert not watching.done()
        await set_level(cluster, "1.5")
        with pytest.raises(VersionRefused, match="too old for this cluster"):
            await watching
        assert cluster.replica.listener_count == 0


@pytest.mark.parametrize(
    ("member", "version", "reason"),
    [
        ("c2", None, "c2 does not respond"),
        ("c2", "0.13.0", "c2 runs 0.13.0"),
        ("c2", f"{OLDEST_SUPPORTED_LEVEL}.0", f"c2 runs {OLDEST_SUPPORTED_LEVEL}.0"),
        ("spare", "", "spare runs an older"),
    ],
)
@virtually
async def test_an_old_level_is_raised_only_once_every_member_runs_a_newer_version(member, version, reason):
    cluster, log = Cluster(), []
    await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level="0.1"))
    await cluster.put(keys.join("spare"), JoinRecord(id="spare", api_address="spare:1"))
    peers = {"c2": "1.4.0", "spare": "1.4.0", member: version}
    starting = asyncio.create_task(require_compatible_version(cluster.store, "1.4.0", log.append, peers))
    await eventually(lambda: len(log) > 3, within_s=60)
    assert reason in log[-1]
    assert (await read_cluster_record(cluster)).feature_level == "0.1"
    peers[member] = "1.4.0"
    await starting
    assert await read_cluster_record(cluster) == ClusterRecord(id="kl", feature_level=OLDEST_SUPPORTED_LEVEL)


@virtually
async def test_a_supported_level_needs_no_other_member():
    cluster = Cluster()
    await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level=OLDEST_SUPPORTED_LEVEL))
    await require_compatible_version(cluster.store, "1.4.0", peers={"c2": None})
    assert not cluster.store.transactions


@virtually
async def test_an_old_level_is_raised_in_a_store_that_was_full():
    cluster, alarms = Cluster(), [SimpleNamespace(kind="NOSPACE")]
    await cluster.put(keys.CLUSTER, ClusterRecord(id="kl", feature_level="0.1"))

    async def txn(txn, timeout_s):
        if alarms:
            raise NoSpace("the store is full")
        return await cluster.memory.txn(txn, timeout_s=timeout_s)

    store = SimpleNamespace(read_page=cluster.memory.read_page, txn=txn)
    admin = {"alarms": AsyncMock(return_value=tuple(alarms)), "disarm": AsyncMock(side_effect=alarms.remove)}
    await require_compatible_version(store, "1.4.0", admin=admin)
    assert (await read_cluster_record(cluster)).feature_level == OLDEST_SUPPORTED_LEVEL


# --- joining ---


@virtually
async def test_a_newcomer_that_does_not_fit_gets_no_place() -> None:
    async with leading() as cluster:
        await set_level(cluster, "1.4")
        members: Any = SimpleNamespace()  # not even looked at
        admission = JoinHandler(build_access(cluster), members)
        with pytest.raises(VersionRefused):
            await admission.admit(Joiner("c9", "h:3000", "h:8080", True, version="1.3.0"), None)


@virtually
async def test_a_newcomer_whose_etcd_cannot_work_with_the_others_gets_no_place() -> None:
    async with leading() as cluster:
        revision = await cluster.put(keys.coordinator("c1"), CoordinatorRecord(id="c1", etcd_version="3.6.14"))
        await cluster.replica.wait_for(revision, timeout_s=5)
        members: Any = SimpleNamespace(refresh=refresh)
        admission = JoinHandler(build_access(cluster), members)
        with pytest.raises(
            BootstrapRefused, match=r"c9 cannot join with etcd version 3\.5\.30: the existing members run etcd 3\.6\.14"
        ):
            await admission.admit(Joiner("c9", "h:3000", "h:8080", True, etcd_version="3.5.30"), None)
        with pytest.raises(InvalidSpec, match="etcd_version"):
            await admission.admit(Joiner("c9", "h:3000", "h:8080", True, etcd_version="new"), None)


# --- finishing ---


async def refresh() -> None:
    return


def calls(cluster: Cluster, *names: str) -> UpgradeHandlers:
    members: Any = SimpleNamespace(
        refresh=refresh, list=[SimpleNamespace(name=name, id=7) for name in names], own=SimpleNamespace(dialler=None)
    )
    return UpgradeHandlers(build_access(cluster), members)


async def run_versions(cluster: Cluster, **versions: str) -> None:
    for name, version in versions.items():
        revision = await cluster.put(keys.coordinator(name), CoordinatorRecord(id=name, version=version))
        await cluster.replica.wait_for(revision, timeout_s=5)


def finish(request_id: str = "r1") -> pb.FinishUpgradeRequest:
    return pb.FinishUpgradeRequest(options=WriteOptions(request_id=request_id))


@virtually
async def test_an_upgrade_is_finished_once_all_members_run_it() -> None:
    async with leading() as cluster:
        await set_level(cluster, "1.4")
        await run_versions(cluster, c1="1.5.0", c2="1.4.2")
        asked = calls(cluster, "c1", "c2")
        with pytest.raises(Conflict, match=r"c2 still runs 1\.4\.2"):
            await asked.FinishUpgrade(finish("a"), None)
        await run_versions(cluster, c2="1.5.1")
        with pytest.raises(Conflict, match=r"cannot determine the version of .*c3: it is not running"):
            await calls(cluster, "c1", "c2", "c3").FinishUpgrade(finish("b"), None)
        with pytest.raises(Conflict, match="cannot determine the version of member 7: it is not running"):
            await calls(cluster, "c1", "").FinishUpgrade(finish("c"), None)
        done = await asked.FinishUpgrade(finish(), None)
        assert (done.feature_level_before, done.feature_level) == ("1.4", "1.5")
        again = await asked.FinishUpgrade(finish(), None)
        assert (again.feature_level_before, again.feature_level) == ("1.4", "1.5"), "the same request, the same answer"
        other = await asked.FinishUpgrade(finish("r2"), None)
        assert (other.feature_level_before, other.feature_level) == ("1.5", "1.5")
        held = cluster.replica.machine.cluster
        assert held == ClusterRecord(id="kl", feature_level="1.5")
        assert [event.kind for event in cluster.replica.machine.events.values()] == ["UpgradeFinished"]


@virtually
async def test_a_member_that_comes_back_older_at_that_moment_keeps_the_level_down() -> None:
    """A coordinator stops between the decision and the commit, so the store rejects the write and it is reevaluated."""
    async with leading() as cluster:
        await set_level(cluster, "1.4")
        await run_versions(cluster, c1="1.5.0", c2="1.5.0")
        asked = calls(cluster, "c1", "c2")
        cluster.store.choose = always(SLOW, ("txn",))
        finishing = asyncio.create_task(asked.FinishUpgrade(finish(), None))
        await eventually(lambda: any(keys.CLUSTER in str(txn) for txn in cluster.store.transactions), within_s=5)
        await cluster.memory.txn(Txn(then=(Delete(keys.coordinator("c2")),)), timeout_s=1)
        with pytest.raises(Conflict, match=r"cannot determine the version of .*c2: it is not running"):
            await finishing
        held = cluster.replica.machine.cluster
        assert held is not None
        assert held.feature_level == "1.4"


@virtually
async def test_a_spare_blocks_an_upgrade_only_until_it_runs_the_new_version(monkeypatch):
    spare = pb.GetFormationResponse(node_id="c2")

    async def query(dialler, addresses):
        return dict.fromkeys(addresses, spare)

    monkeypatch.setattr("cloudless.coordinator.api.cluster.upgrade.query_bootstrap_status", query)
    async with leading() as cluster:
        await set_level(cluster, "1.4")
        await cluster.put(keys.join("c2"), JoinRecord(id="c2", api_address="c2:8080"))
        await run_versions(cluster, c1="1.5.0")
        for version, error in (("", "cannot determine the version of c2"), ("1.4.0", "c2 still runs")):
            spare.version = version
            with pytest.raises(Conflict, match=error):
                await calls(cluster, "c1", "c2").FinishUpgrade(finish(), None)
        spare.version = "1.5.0"
        assert (await calls(cluster, "c1", "c2").FinishUpgrade(finish(), None)).feature_level == "1.5"


@virtually
async def test_an_unsupported_agent_blocks_the_end_of_an_upgrade():
    async def run_agent(version):
        revision = await cluster.put(keys.node_info("n1"), build_node("n1", version=version))
        await cluster.replica.wait_for(revision, timeout_s=5)

    async with leading() as cluster:
        await set_level(cluster, "1.4")
        await run_versions(cluster, c1="1.5.0")
        await run_agent("0.13.0")
        with pytest.raises(Conflict, match=r"the agent on node n1 runs version 0\.13\.0"):
            await calls(cluster, "c1").FinishUpgrade(finish(), None)
        await run_agent("1.4.0")
        assert (await calls(cluster, "c1").FinishUpgrade(finish(), None)).feature_level == "1.5"
