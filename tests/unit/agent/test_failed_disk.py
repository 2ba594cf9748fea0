"""An agent with a hung disk keeps working, and cuts off the tasks that cannot exit."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.agent.state.bounded_writes import CACHE_WAIT_S, CacheWriter, WriteTimeout
from cloudless.agent.tasks.actions.task_cutoff import KILLED, MAY_START, NOT_KILLED, TaskCutoff
from cloudless.core.model import ExecutorKind, Instance, NodeCondition, TaskState
from cloudless.core.tasks.state_machine_types import Exited, LocalTask, StatusMessageChanged
from tests.harness.virtual_time import VirtualClock, virtually
from tests.processes.scripted_coordinator import build_task

UNWRITABLE = NodeCondition(kind="pool-broken", unwritable_ms=1)


def build_cutoff(condition, remaining=1, pid=7, volumes=("v",)):
    desired = replace(build_task("db", "sleep", executor=ExecutorKind.DOCKER), protected_volume_ids=volumes)
    task = LocalTask(desired=desired, state=TaskState.STOPPING, attempt=1, pid=pid)
    return TaskCutoff({"db": task}, Mock(), lambda: [condition], AsyncMock(return_value=remaining), VirtualClock())


@virtually
@pytest.mark.parametrize(
    ("remaining", "pid", "event"),
    [
        (None, 7, StatusMessageChanged(1, NOT_KILLED)),
        (1, 7, StatusMessageChanged(1, KILLED, "cut-off")),
        (0, 0, StatusMessageChanged(1, MAY_START)),
        (0, 7, Exited(Instance(task_id="db", attempt=1, running=False, message=KILLED))),
    ],
)
async def test_a_task_ends_only_if_no_process_remains_or_can_start(remaining, pid, event):
    cutoff = build_cutoff(UNWRITABLE, remaining, pid)
    await cutoff.check()
    cutoff.post_event.assert_called_once_with("db", event)


@virtually
@pytest.mark.parametrize(
    ("kind", "volumes", "is_killed"),
    [("runtime-hung", ("v",), True), ("runtime-hung", (), False), ("disk-failed", (), True)],
)
async def test_a_task_that_can_still_write_gets_its_grace_period(kind, volumes, is_killed):
    cutoff = build_cutoff(NodeCondition(kind=kind), volumes=volumes)
    await cutoff.check()
    assert not cutoff.kill.called
    await asyncio.sleep(60)
    await cutoff.check()
    assert cutoff.kill.called == is_killed


@virtually
async def test_a_hung_cache_delays_its_callers_once_and_is_saved_later():
    resumed, clock = asyncio.Event(), VirtualClock()
    write = AsyncMock(side_effect=resumed.wait)
    writer, started_s = CacheWriter(write), clock.monotonic_s()
    for _ in range(5):
        await writer.flush()
    assert clock.monotonic_s() - started_s == pytest.approx(CACHE_WAIT_S, abs=0.01)
    resumed.set()
    await asyncio.sleep(1)
    assert write.await_count == 2


@virtually
async def test_no_write_overtakes_a_hung_write():
    hung = asyncio.get_running_loop().create_future()
    timeout, start = WriteTimeout(20), Mock(return_value=hung)
    for _ in range(2):
        with pytest.raises(OSError, match="not responding"):
            await timeout.run(start)
    assert start.call_count == 1
    hung.set_result("written")
    await asyncio.sleep(1)
    assert await timeout.run(start) == "written"
