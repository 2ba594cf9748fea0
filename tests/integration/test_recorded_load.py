"""The recorded load on a real cluster passes its checks under faults, and detects a manual write to etcd."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cloudless.client.transport.rpc_catalog import LIST_WORKLOADS
from cloudless.core import keys
from cloudless.core.model import WorkloadRecord
from cloudless.ports import Put
from cloudless.rpc import codec
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1.workload_pb2 import ListWorkloadsRequest
from tests.harness.history import Fault
from tests.harness.load import NotReached, blocking_load, recorded_load
from tests.harness.load.objects import VALUE
from tests.integration.cluster import COORDINATORS, LocalCluster
from tests.integration.cluster_spec import ClusterSpec, run_cluster

pytestmark = pytest.mark.integration

FIRST = COORDINATORS[0]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(ClusterSpec(agents=()), tmp_path_factory.mktemp("load")) as cluster:
        yield cluster


def etcds(cluster: LocalCluster) -> list[str]:
    return [process.address("etcd") for process in cluster.coordinators]


def test_a_cluster_whose_leader_is_killed_under_load_gives_a_sound_history(cluster: LocalCluster) -> None:
    with blocking_load(cluster.api_addresses(), etcds(cluster), clients=8) as load:
        before = load.require(acks_min=50, reads_min=50)
        leader = cluster.leader()
        cluster.kill(leader, etcd=True)
        load.require(acks_min=50, reads_min=50, since=before)
        cluster.start(leader)
        cluster.wait_formed()
        before = load.counts
        load.require(acks_min=20, reads_min=20, since=before)
        report = load.check()
    print(report)
    report.require_sound()
    for name in COORDINATORS:
        assert cluster.metric(name, "asyncio_tasks") > 0
        assert cluster.metric(name, "state_listeners") > 0


def test_a_manually_restored_value_is_detected(cluster: LocalCluster) -> None:
    with blocking_load(cluster.api_addresses(), etcds(cluster), clients=4, objects=1) as load:
        load.require(acks_min=20)
        old = cluster.until(lambda: the_object(cluster), "the object")
        load.require(acks_min=20, since=load.counts)
        cluster.write_raw(FIRST, Put(keys.workload("load", old.name), encode_record(old)))
        report = load.check()
    assert {violation.fault for violation in report.violations} == {Fault.RESURRECTED}
    with pytest.raises(AssertionError, match=f"{old.annotations[VALUE]}.* came back at revision"):
        report.require_sound()


def the_object(cluster: LocalCluster) -> WorkloadRecord | None:
    """Return the load's only object, if it is there."""
    for workload in cluster.call(LIST_WORKLOADS, ListWorkloadsRequest(namespace="load")).workloads:
        if not workload.record.deleted_at_ms:
            return codec.from_message(workload.record, WorkloadRecord)
    return None


async def test_a_load_that_is_not_reached_fails(cluster: LocalCluster) -> None:
    async with recorded_load(cluster.api_addresses(), etcds(cluster), clients=1) as load:
        with pytest.raises(NotReached, match="wanted 100000 writes"):
            await load.require(acks_min=100_000, timeout_s=0.2)
        assert (await load.check()).sound
