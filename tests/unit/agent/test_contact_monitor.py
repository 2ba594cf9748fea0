"""The agent and its watchdog enforce `stopAfter` together, and report the same result whichever acts first."""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.watchdog.program import UPDATE_DELAY_S
from cloudless.agent.coordinators.contact_monitor import WATCHDOG_DELAY_S, ContactMonitor
from cloudless.core.model import Desired, Instance, RestartCondition, RestartPolicy, TaskDesired, TaskState
from cloudless.core.tasks.disconnect_timeout import LastContact, TaskLimit
from cloudless.core.tasks.state_machine import step
from cloudless.core.tasks.state_machine_types import Exited, LocalTask, Moment, StopRequested
from cloudless.core.tasks.state_transitions import is_final
from tests.harness.builders import build_task_template
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import running
from tests.unit.agent.late_executor_fixtures import build_task, living
from tests.waiting import until

DESIRED = TaskDesired(
    id="t1", namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
    spec=build_task_template(stop_after_s=60.0),
)  # fmt: skip


async def test_an_agent_outlives_a_watchdog_that_cannot_be_started() -> None:
    fed: list[Sequence[TaskLimit]] = []
    full = True

    def feed(heard_s: float, limits: Sequence[TaskLimit]) -> None:
        if full:
            raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        fed.append(limits)

    async def note(word: LastContact) -> None:
        return None

    gate: Any = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact()), save_last_contact=note)
    runner: Any = SimpleNamespace(tasks={"t1": LocalTask(desired=DESIRED)}, stop=lambda task_id, words: None)
    clock = SystemClock()
    contact = ContactMonitor(gate, runner, clock, "b1", feed)
    contact.record_message(clock.monotonic_s())
    async with running(contact.run(lambda: None)):
        assert "Resource temporarily unavailable" in await contact.find_start_blocker()
        full = False
        await until(lambda: bool(fed))
        assert await contact.find_start_blocker() == ""


async def test_the_watchdog_sees_no_longer_silence_than_the_agent():
    async def save(contact):
        return None

    fed, clock = [], SimpleNamespace(monotonic_s=lambda: now_s)
    gate = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact(100.0, "b1")), save_last_contact=save)
    runner = SimpleNamespace(tasks={"t1": LocalTask(desired=DESIRED)})
    contact = ContactMonitor(gate, runner, clock, "b1", lambda heard_s, limits: fed.append(heard_s))
    now_s = 100.0
    assert await contact.find_start_blocker() == ""
    for now_s in (102.0, 160.25):  # Each silence is shorter than the limit of 60 s, but their sum is not.
        contact.record_message(now_s)
    assert await contact.find_start_blocker() == ""
    assert fed == [100.0, 102.0, 160.25]


@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize(
    ("silence_s", "exit_code", "state", "message"),
    [
        (59, 0, TaskState.COMPLETED, "exited with code 0"),
        (59, 1, TaskState.FAILED, "exited with code 1"),
        (61, 0, TaskState.STOPPED, "no coordinator has been reachable for 61 s"),
        (61, 1, TaskState.STOPPED, "no coordinator has been reachable for 61 s"),
    ],
)
async def test_an_exit_after_the_timeout_is_a_stop_even_if_the_agent_handles_the_exit_first(
    tmp_path, reconnects, silence_s, exit_code, state, message
):
    now_s = 100.0
    gate = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact(now_s, "b1")))
    spec = replace(DESIRED.spec, command=("run",), restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    async with living(tmp_path, FakeMachine()) as world:
        contact = ContactMonitor(gate, world.runner, SimpleNamespace(monotonic_s=lambda: now_s), "b1", lambda *_: None)
        world.runner.assign(replace(DESIRED, spec=spec))
        await until(lambda: world.state("t1") is TaskState.RUNNING)

        now_s += silence_s
        exited = Instance(task_id="t1", attempt=1, running=False, exit_code=exit_code)
        world.runner.post_event("t1", Exited(exited))
        if reconnects:
            contact.record_message(now_s)
        await until(lambda: is_final(world.state("t1")))
        assert world.state("t1") is state
        assert message in world.told("t1").message


@pytest.mark.parametrize("updates_first", [False, True])
async def test_a_task_is_stopped_if_the_agent_froze_before_it_passed_a_contact_to_the_watchdog(updates_first):
    async def save(contact):
        return None

    assert WATCHDOG_DELAY_S == UPDATE_DELAY_S
    now_s, task, stops = 100.0, LocalTask(desired=DESIRED), []
    gate = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact(now_s, "b1")), save_last_contact=save)
    runner = SimpleNamespace(tasks={"t1": task}, stop=lambda *stop: stops.append(stop))

    def feed(heard_s, limits):
        nonlocal now_s
        if heard_s == 105:
            now_s = 162.0

    contact = ContactMonitor(gate, runner, SimpleNamespace(monotonic_s=lambda: now_s), "b1", feed)
    await contact.find_start_blocker()
    now_s = 105.0
    contact.record_message(now_s)
    if updates_first:
        await contact.find_start_blocker()
    now_s = 162.0
    reason = "the task was stopped because the agent did not update its watchdog for 62 s (stopAfter is 60 s)"
    assert contact.stop_if_overdue(task) == reason
    assert stops == [("t1", reason)]


async def test_a_sidecar_that_exits_with_its_overdue_owner_has_not_completed(tmp_path):
    now_s = 100.0
    gate = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact(now_s, "b1")))
    spec = replace(DESIRED.spec, command=("run",), restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    sidecar = replace(DESIRED, id="t2", workload="exporter", owner_task_id="t1", spec=replace(spec, stop_after_s=0))
    async with living(tmp_path, FakeMachine()) as world:
        ContactMonitor(gate, world.runner, SimpleNamespace(monotonic_s=lambda: now_s), "b1", lambda *_: None)
        world.runner.assign(replace(DESIRED, spec=spec))
        await until(lambda: world.state("t1") is TaskState.RUNNING)
        world.runner.assign(sidecar)
        await until(lambda: world.state("t2") is TaskState.RUNNING)

        now_s += 61
        world.runner.post_event("t2", Exited(Instance(task_id="t2", attempt=1, running=False, exit_code=0)))
        await until(lambda: world.state("t2") is not TaskState.RUNNING)
        assert world.told("t2").message.startswith("interrupted because the sidecar's owner, task t1, stopped")


async def test_a_new_contact_is_saved_only_after_the_stop_of_an_overdue_task_is_journaled():
    async def save(contact):
        gate.head.last_contact = contact

    other = LocalTask(desired=replace(DESIRED, id="t2", spec=replace(DESIRED.spec, stop_after_s=600)))
    tasks, unsaved = {"t1": LocalTask(desired=DESIRED), "t2": other}, set()
    gate = SimpleNamespace(head=SimpleNamespace(last_contact=LastContact(100.0, "b1")), save_last_contact=save)
    runner = SimpleNamespace(tasks=tasks, stop=lambda *_: None, is_journaled=lambda task_id: task_id not in unsaved)
    contact = ContactMonitor(gate, runner, SimpleNamespace(monotonic_s=lambda: 170.0), "b1", lambda *_: None)
    contact.record_message(170.0)
    await contact.find_start_blocker()
    assert gate.head.last_contact.heard_s == 100

    tasks["t1"] = LocalTask(desired=replace(DESIRED, desired=Desired.STOPPED), state=TaskState.STOPPING)
    unsaved.add("t1")
    await contact.find_start_blocker()
    assert gate.head.last_contact.heard_s == 100

    unsaved.clear()
    await contact.find_start_blocker()
    assert gate.head.last_contact.heard_s == 170


async def test_a_sidecar_has_not_completed_if_the_agent_crashed_while_it_stopped_the_overdue_owner(tmp_path):
    spec = replace(
        build_task("t1").spec, stop_after_s=60, restart_policy=RestartPolicy(condition=RestartCondition.NEVER)
    )
    desired = replace(DESIRED, id="t2", workload="exporter", owner_task_id="t1", spec=replace(spec, stop_after_s=0))
    machine = FakeMachine()
    async with living(tmp_path, machine) as world:
        await world.runner.add_executor(world.docker)
        world.runner.assign(replace(DESIRED, spec=spec))
        await until(lambda: world.state("t1") is TaskState.RUNNING)
        world.runner.assign(desired)
        await until(lambda: world.state("t2") is TaskState.RUNNING)
        owner, sidecar = world.runner.tasks.values()
    owner, _ = step(owner, StopRequested("overdue"), Moment(0, 0))
    for task in (owner, sidecar):
        machine.end(task.id, 1, exit_code=0)
    async with living(tmp_path, machine, owner, sidecar) as world:
        await world.runner.add_executor(world.docker)
        await until(lambda: world.state("t2") is not TaskState.RUNNING)
        assert world.told("t2").message.startswith("interrupted because the sidecar's owner, task t1, stopped")
