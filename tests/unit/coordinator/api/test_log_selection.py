"""Which tasks' output a caller gets, and when there is no more to come."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.api.logs import source_selection
from cloudless.coordinator.api.logs.handlers import _LogStream
from cloudless.coordinator.api.logs.source_selection import (
    LogTarget,
    count_omitted_tasks,
    is_log_complete,
    select_log_sources,
)
from cloudless.core.model import RestartCondition, RestartPolicy, TaskState
from cloudless.core.orchestration import plan_workload
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest
from tests.harness.builders import TestCluster, build_workload

S = TaskState


class World:
    """A workload's tasks, and a caller who follows them; a reader ends when a test says so."""

    def __init__(self, replicas: int = 2, **spec: Any) -> None:
        self.cluster = TestCluster()
        self.cluster.add_node("n0")
        record = self.cluster.add_workload(build_workload(replicas=replicas, **spec))
        self.choice = LogTarget("default", "web", uid=record.uid)
        self.read: dict[str, int] = {}
        self.reading: set[str] = set()
        self.first = True
        self.plan()

    def plan(self) -> None:
        for _ in range(2):  # of an update the leader first takes note
            plan = plan_workload(self.cluster.machine, "default", "web", 1_000_000, 1, {})
            assert not self.cluster.commit(plan.changes)

    @property
    def ids(self) -> list[str]:
        return sorted(self.cluster.machine.tasks)

    def report(self, task_id: str, state: TaskState, attempt: int = 1) -> None:
        self.cluster.report(task_id, state, attempt=attempt)

    def look(self) -> list[tuple[str, bool]]:
        found = select_log_sources(self.cluster.machine, self.choice, self.read, self.reading, first=self.first)
        self.first = False
        for reading in found:
            self.reading.add(reading.task.id)
            self.read[reading.task.id] = reading.attempt
        return [(reading.task.id, reading.from_start) for reading in found]

    @property
    def over(self) -> bool:
        return not self.reading and is_log_complete(self.cluster.machine, self.choice, self.read)


def test_living_tasks_are_read_first_and_new_ones_from_their_beginning() -> None:
    world = World()
    one, two = world.ids
    world.report(one, S.RUNNING)
    assert world.look() == [(one, False)]
    assert world.look() == []
    world.report(two, S.STARTING)
    assert world.look() == [], "it has said nothing yet"
    world.report(two, S.RUNNING)
    assert world.look() == [(two, True)]
    assert not world.over


def test_an_update_is_followed_and_old_tasks_are_not_read_twice() -> None:
    world = World(replicas=1)
    (old,) = world.ids
    world.report(old, S.RUNNING)
    assert world.look() == [(old, False)]
    world.cluster.update_workload(command=("new",))
    world.plan()
    (new,) = [task_id for task_id in world.ids if task_id != old]
    world.report(new, S.RUNNING)
    assert world.look() == [(new, True)]
    world.report(old, S.STOPPED)
    world.reading = {new}
    assert world.look() == []
    assert not world.over


def test_a_new_attempt_is_read_when_the_reader_of_the_last_one_has_ended() -> None:
    world = World(replicas=1)
    (task,) = world.ids
    world.report(task, S.RUNNING)
    world.look()
    world.report(task, S.BACKOFF)
    world.reading.clear()
    assert world.look() == []
    assert not world.over
    world.report(task, S.RUNNING, attempt=2)
    assert world.look() == [(task, True)]


def test_what_had_ended_before_is_read_only_if_nothing_lives() -> None:
    world = World(restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    one, two = world.ids
    world.report(one, S.COMPLETED)
    world.report(two, S.RUNNING)
    assert world.look() == [(two, False)]
    assert world.look() == []
    ended = World(replicas=1, restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    ended.report(ended.ids[0], S.COMPLETED)
    assert ended.look() == [(ended.ids[0], False)]


def test_it_is_over_when_the_job_is_done_or_the_workload_is_gone_or_is_another() -> None:
    world = World(replicas=1, restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    world.report(world.ids[0], S.RUNNING)
    world.look()
    world.reading.clear()
    assert not world.over
    world.report(world.ids[0], S.COMPLETED)
    assert world.over
    gone = World(replicas=1)
    gone.choice = LogTarget("default", "web", uid="an earlier one")
    assert gone.look() == []
    assert gone.over


def test_one_task_is_followed_to_its_end() -> None:
    world = World(replicas=2)
    one, two = world.ids
    world.choice = LogTarget("default", "web", task_id=one)
    for task_id in (one, two):
        world.report(task_id, S.RUNNING)
    assert world.look() == [(one, False)]
    world.reading.clear()
    assert not world.over
    world.report(one, S.BACKOFF)
    assert not world.over
    world.report(one, S.FAILED)
    assert world.over


def test_of_very_many_tasks_those_that_are_not_read_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source_selection, "CONCURRENT_TASKS_MAX", 2)
    world = World(replicas=4)
    assert count_omitted_tasks(world.cluster.machine, world.choice) == 0, "none has any output yet"
    for task_id in world.ids:
        world.report(task_id, S.RUNNING)
    assert count_omitted_tasks(world.cluster.machine, world.choice) == 2
    assert len(world.look()) == 2
    world.report(world.ids[0], S.FAILED)
    assert count_omitted_tasks(world.cluster.machine, world.choice) == 1, "the living ones are read"


def test_the_runs_of_a_job_are_read_in_their_order_the_newest_if_there_are_many(monkeypatch):
    world = World(replicas=1, restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    runs = []
    for number in range(5):
        if number:
            world.cluster.update_workload(command=(f"run {number}",))
            world.plan()
        (new,) = set(world.ids) - set(runs)
        world.report(new, S.COMPLETED)
        runs.append(new)
    assert runs != sorted(runs)
    assert world.look() == [(task_id, False) for task_id in runs]
    monkeypatch.setattr(source_selection, "CONCURRENT_TASKS_MAX", 2)
    world.first = True
    assert world.look() == [(task_id, False) for task_id in runs[-2:]]


@pytest.mark.parametrize(
    ("is_reachable", "is_replaced", "skipped"), [(False, True, 1), (True, True, 0), (False, False, 0)]
)
def test_only_a_replaced_task_on_an_offline_node_is_skipped(is_reachable, is_replaced, skipped) -> None:
    world = World(replicas=1)
    (old,) = world.ids
    world.report(old, S.RUNNING)
    world.cluster.add_node("n1")
    world.cluster.set_reachable("n0", False)
    world.plan()
    (new,) = set(world.ids) - {old}
    if is_replaced:
        world.report(new, S.RUNNING)
    world.cluster.set_reachable("n0", is_reachable)
    assert [task_id for task_id, _ in world.look()] == [old, new][skipped : 1 + is_replaced]


async def test_a_skipped_task_causes_a_notice_instead_of_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(replicas=1)
    (old,) = world.ids
    world.report(old, S.RUNNING)
    world.cluster.add_node("n1")
    world.cluster.set_reachable("n0", False)
    world.plan()
    (new,) = set(world.ids) - {old}
    world.report(new, S.RUNNING)
    read = AsyncMock()
    monkeypatch.setattr(_LogStream, "_stream_from_agent", read)
    stream = _LogStream(SimpleNamespace(view=world.cluster.machine), None, ReadLogsRequest(), world.choice)
    notices = [part.notice async for part in stream.run()]
    assert notices == ["the logs of replaced tasks are missing, because node n0 is offline"]
    assert [call.args[0].task.id for call in read.call_args_list] == [new]
