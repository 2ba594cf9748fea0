"""Starts, stops and probes wait while a backup has frozen a task."""

import asyncio
from dataclasses import replace

from cloudless.agent.backups.writers import list_sidecar_groups
from cloudless.agent.tasks.freeze_gate import FreezeHold
from cloudless.core.model import TaskState
from cloudless.core.tasks.probes import ProbeAnswer
from cloudless.core.tasks.state_machine_types import LocalTask, ProbePurpose
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import VirtualClock, virtually
from tests.unit.agent.probes_fixtures import build_task, exec_probe
from tests.unit.agent.volumes_fixtures import build_runner


async def start_runner(task):
    runner = build_runner(FakeMachine(VirtualClock()))
    await runner.recover((), incarnation=1)
    runner.assign(task)
    await asyncio.sleep(1)
    return runner


@virtually
async def test_only_the_affected_tasks_wait_with_their_starts_and_stops():
    runner = await start_runner(build_task("old"))
    hold = runner.freeze_gate.hold = FreezeHold(lambda desired: desired.id != "other", 10)
    runner.stop("old", "test")
    runner.assign(build_task("new"))
    runner.assign(build_task("other"))
    await asyncio.sleep(9)
    assert [task.state for task in runner.tasks.values()] == [TaskState.STOPPING, TaskState.STARTING, TaskState.RUNNING]
    runner.freeze_gate.release()
    await asyncio.sleep(0.5)
    assert [task.state for task in runner.tasks.values()] == [TaskState.STOPPED, TaskState.RUNNING, TaskState.RUNNING]
    assert not hold.overrun_by
    runner.detach()


@virtually
async def test_a_check_that_overlaps_a_freeze_does_not_count_but_later_checks_do():
    runner = await start_runner(build_task(readiness_probe=exec_probe("hang", timeout_s=5)))
    failures = ProbePurpose.READINESS, ProbeAnswer.FAILURE
    for freeze_s, running_s in ((1, 4), (30, 4)):
        with runner.probes.suspend({"t1"}):
            await asyncio.sleep(freeze_s)
        await asyncio.sleep(running_s)
        assert runner.probes.results[failures] == 0
    await asyncio.sleep(2)
    assert runner.probes.results[failures] == 1
    runner.detach()


def test_a_frozen_task_suspends_the_probes_of_its_whole_sidecar_group():
    owners = {"web": "", "proxy": "web", "exporter": "web", "other": ""}
    tasks = [LocalTask(desired=replace(build_task(name), owner_task_id=owner)) for name, owner in owners.items()]
    for writer in tasks[:2]:
        assert list_sidecar_groups([writer], tasks) == {"web", "proxy", "exporter"}
