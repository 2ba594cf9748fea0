"""Scheduled backups while other repositories use all slots for verification and pruning."""

from dataclasses import replace

import pytest

from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.volumes.planner import CONCURRENCY, Job, plan_jobs
from cloudless.core.backups.volumes.transitions import Operation
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, backup_rig


@pytest.mark.parametrize(
    ("operation", "verify_days", "flags", "expected"),
    [
        (Operation.VERIFICATION, 1, {}, [Operation.BACKUP]),
        (Operation.PRUNING, 30, {}, [Operation.BACKUP]),
        (Operation.PRUNING, 30, {"needs_repair": True}, []),
        (Operation.PRUNING, 30, {"deleting": True}, []),
    ],
)
@virtually
async def test_a_backup_does_not_wait_for_a_maintenance_slot(tmp_path, operation, verify_days, flags, expected):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=verify_days * DAY_S)
        await rig.put(repository_key(rig.repository), replace(rig.repository, **flags))
        rig.skipped_s += 8 * DAY_S
        others = [Job(operation, (replace(rig.repository, id="other"),))] * CONCURRENCY[operation]
        assert [job.operation for job in plan_jobs(rig.view, [], rig.now_ms())] == [operation]
        assert [job.operation for job in plan_jobs(rig.view, others, rig.now_ms())] == expected


@pytest.mark.parametrize(
    ("busy_nodes", "expected"), [(["a", "a", "a", "b", "b"], [Operation.BACKUP]), (list("abcd"), [])]
)
@virtually
async def test_the_first_backups_that_wait_for_one_node_use_one_slot(tmp_path, busy_nodes, expected):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=30 * DAY_S)
        rig.skipped_s += 2 * DAY_S
        others = [Job(Operation.BACKUP, (replace(rig.repository, id="other"),), node_id) for node_id in busy_nodes]
        assert [job.operation for job in plan_jobs(rig.view, others, rig.now_ms())] == expected
