"""Unchanged volumes are not captured, but their standbys stay current and are still checked."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.standbys.idle_check import IdleCheck
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.coordinator.state.job_runner import JobRunner
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, protected_cluster


@virtually
async def test_an_idle_volume_is_not_captured_and_can_still_fail_over():
    async with protected_cluster() as cluster:
        cluster.pools.idle_ids.update(cluster.group.ids)
        cluster.pools.captures_s.clear()
        await CLOCK.sleep(2 * AUTO.max_lag_s)
        assert (cluster.pools.captures_s, cluster.status.state.name) == ([], "READY")
        assert cluster.status.lag_s <= AUTO.interval_s + 1
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")


@virtually
@pytest.mark.parametrize("event", ["write", "lost copy", "shutdown"])
async def test_an_idle_group_is_captured_again_within_one_interval(event):
    async with protected_cluster(MANUAL, volumes=(DATA, LOG)) as cluster:
        cluster.pools.idle_ids.update(cluster.group.ids)
        await CLOCK.sleep(15)
        snapshot_id = cluster.standby.snapshot_id
        if event == "write":
            cluster.pools.idle_ids.pop()
        elif event == "lost copy":
            cluster.pools.snapshots["n3"].popitem()
        else:
            cluster.shutting_down.add("n1")
        await eventually(lambda: cluster.standby.snapshot_id > snapshot_id, within_s=MANUAL.interval_s + 1)


@virtually
async def test_an_idle_volume_has_a_broken_standby_if_its_node_does_not_respond():
    async with protected_cluster() as cluster:
        cluster.pools.idle_ids.update(cluster.group.ids)
        cluster.pools.offline.add("n3")
        await eventually(lambda: cluster.status.state.name == "BROKEN", within_s=15)


@virtually
async def test_concurrent_checks_share_their_queries_and_reuse_only_recent_snapshots():
    ages_ms = {"a": 0, "b": 3_599_000, "old": 3_600_000, "unknown": None}
    storage = AsyncMock()
    storage.list_snapshots.return_value = [
        PoolSnapshot(volume_id=name, id="s1", age_ms=age_ms, is_current=True) for name, age_ms in ages_ms.items()
    ]
    check, source, target = IdleCheck(storage, JobRunner(None, None, CLOCK)), Disk("n1", "d1"), Disk("n2", "d2")
    results = await asyncio.gather(*(check.is_current(source, target, [name], "s1") for name in ages_ms))
    assert results == [True, True, False, False]
    assert [call.args for call in storage.list_snapshots.call_args_list] == [(source, list(ages_ms)), (target, [])]
