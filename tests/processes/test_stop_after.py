"""Tasks keep running without a coordinator for as long as their manifest allows, even across agent restarts.

`scripts/bench reactions` measures how soon after its limit a task is stopped.
"""

from __future__ import annotations

import os
import signal
import time
from dataclasses import replace

import psutil
import pytest

from cloudless.adapters.host import procfs
from cloudless.adapters.watchdog.client import PROCESS_MARKER
from cloudless.agent.state.journal import Journal
from tests.processes.agent_process import AgentProcess
from tests.processes.scripted_coordinator import ScriptedCoordinator, build_task
from tests.waiting import until

pytestmark = pytest.mark.integration

LIMIT_S = 3.0


async def run_three(agent: AgentProcess, coordinator: ScriptedCoordinator, limit_s: float = LIMIT_S) -> dict[str, int]:
    """Run a task with a short limit, one with an hour, one without; return their pids."""
    limits = {"second": limit_s, "hour": 3600.0, "never": 0.0}
    tasks = [build_task(name, "sleep", "600", stop_after_s=seconds) for name, seconds in limits.items()]
    # The short limit applies only after the agent's slow first task starts.
    coordinator.on_primary = lambda stream: stream.assign(*tasks[1:], revision=9)
    agent.start(coordinator.address)
    await until(lambda: coordinator.state("hour") == coordinator.state("never") == "RUNNING")
    coordinator.on_primary = lambda stream: stream.assign(*tasks, revision=10)
    coordinator.on_primary(coordinator.stream)
    await until(lambda: any(report.pid for report in coordinator.reports.get("second", ())))
    return {name: max(report.pid for report in coordinator.reports[name]) for name in limits}


async def one_more_beat(coordinator: ScriptedCoordinator) -> None:
    beats = coordinator.stream.heartbeats
    await until(lambda: coordinator.stream.heartbeats > beats)


async def test_a_task_is_stopped_when_its_stop_after_expires_and_other_tasks_keep_running(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    pids = await run_three(agent, coordinator)
    began_s = time.monotonic()
    for _ in range(3):  # The limit counts from the last answered heartbeat, which must come after `began_s`.
        await one_more_beat(coordinator)
    await coordinator.stop()
    await until(lambda: not psutil.pid_exists(pids["second"]))
    assert time.monotonic() - began_s >= LIMIT_S
    assert psutil.pid_exists(pids["hour"])
    assert psutil.pid_exists(pids["never"])
    await coordinator.start(coordinator.address)
    await until(lambda: coordinator.state("second") == "STOPPED")
    report = coordinator.newest("second")
    assert report is not None
    assert "no coordinator has been reachable for" in report.message
    assert "stopAfter is 3 s" in report.message
    assert [coordinator.state(name) for name in ("hour", "never")] == ["RUNNING", "RUNNING"]
    assert report.attempt == 1, "it is not started again, though it is still assigned"


async def test_a_restarted_agent_keeps_counting_from_the_last_contact(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    pids = await run_three(agent, coordinator)
    await until(lambda: (agent.data_dir / "head").exists())
    for _ in range(3):
        # Long enough for the note, and a word after it.
        await one_more_beat(coordinator)
    await coordinator.stop()
    await agent.end(signal.SIGKILL)
    lives = agent.logged("agent n1 is listening on")
    agent.start(coordinator.address)
    await until(lambda: agent.logged("agent n1 is listening on") > lives)  # the startup time depends on the host
    await until(lambda: not psutil.pid_exists(pids["second"]))
    assert psutil.pid_exists(pids["hour"])
    assert psutil.pid_exists(pids["never"])


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_task_is_stopped_in_time_though_its_agent_is_dead_or_frozen(
    agent: AgentProcess, coordinator: ScriptedCoordinator, number: signal.Signals
) -> None:
    pids = await run_three(agent, coordinator)
    os.kill(agent.pid, number)
    signaled_s = time.monotonic()
    try:
        await until(lambda: not psutil.pid_exists(pids["second"]))
        # The agent's last contact can be newer than the watchdog's, so its own deadline can be later.
        await until(lambda: time.monotonic() - signaled_s > LIMIT_S)
        assert psutil.pid_exists(pids["hour"])
        assert psutil.pid_exists(pids["never"])
    finally:
        if number is signal.SIGSTOP:
            os.kill(agent.pid, signal.SIGCONT)
    if number is signal.SIGKILL:
        await agent.end(number)
        agent.start(coordinator.address)
    await until(lambda: coordinator.state("second") == "STOPPED")
    report = coordinator.newest("second")
    assert report is not None
    assert report.attempt == 1, "it is not started again, though it is still assigned"
    assert psutil.pid_exists(pids["hour"])
    await until(lambda: len(watchdogs(agent)) == 1)


async def test_after_a_pause_of_the_whole_host_a_task_is_killed_without_a_grace_period(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    stubborn = build_task("t", "sh", "-c", "trap '' TERM; while :; do sleep 0.1; done", stop_after_s=1.5)
    coordinator.on_primary = lambda stream: stream.assign(stubborn, revision=10)
    agent.start(coordinator.address)
    await until(lambda: coordinator.state("t") == "RUNNING" and watchdogs(agent))
    report = coordinator.newest("t")
    assert report is not None
    task = psutil.Process(report.pid)
    shim = task.parent()
    assert shim is not None
    machine = [psutil.Process(agent.pid), *watchdogs(agent), shim, task]
    for process in machine:
        process.suspend()
    frozen_s = time.monotonic()
    await until(lambda: time.monotonic() - frozen_s > 1.5 + 1.0 + 0.5)
    for process in reversed(machine):  # The watchdog kills the task as soon as it runs.
        process.resume()
    await until(lambda: not psutil.pid_exists(report.pid))


async def test_an_agents_next_life_has_a_watchdog_of_its_own_and_none_stays_behind_without_tasks(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    await run_three(agent, coordinator)
    await until(lambda: watchdogs(agent))
    first = watchdogs(agent)
    await agent.end(signal.SIGKILL)
    assert watchdogs(agent) == first
    agent.start(coordinator.address)
    alone: list[psutil.Process] = []

    def is_replaced() -> bool:
        alone[:] = watchdogs(agent)  # looked at once: between two looks both may be there
        return len(alone) == 1 and alone != first

    await until(is_replaced)
    alone[0].kill()
    # At least once: on a crowded machine one that does not read in time what it is told is replaced, too.
    await until(lambda: agent.logged("the watchdog that enforces `stopAfter` timeouts has exited") >= 1)
    await until(lambda: len(watchdogs(agent)) == 1)
    await agent.discard()
    await until(lambda: not watchdogs(agent))


def watchdogs(agent: AgentProcess) -> list[psutil.Process]:
    mark = [PROCESS_MARKER, str(agent.data_dir / "tasks")]
    return [psutil.Process(pid) for pid in procfs.pids() if procfs.argv_of(pid)[-2:] == mark]


async def test_a_short_silence_changes_nothing(agent: AgentProcess, coordinator: ScriptedCoordinator) -> None:
    limit_s = 4.0
    pids = await run_three(agent, coordinator, limit_s)
    stopped_s = time.monotonic()
    await coordinator.stop()
    await coordinator.start(coordinator.address)
    await until(lambda: len(coordinator.streams) > 1 and coordinator.stream.heartbeats > 3)
    await until(lambda: time.monotonic() - stopped_s > limit_s + 1.0)
    assert all(psutil.pid_exists(pid) for pid in pids.values())


async def test_a_task_keeps_running_when_heartbeats_are_infrequent(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    """As in a cluster of thousands of nodes: no word came in time unless the agent asked for it."""
    coordinator.period_s = 30.0
    limit_s = 3.0
    pids = await run_three(agent, coordinator, limit_s)
    began_s = time.monotonic()
    while time.monotonic() - began_s < 2 * limit_s:
        await one_more_beat(coordinator)
        assert psutil.pid_exists(pids["second"])


async def test_what_a_reboot_ended_is_not_started_before_a_coordinator_was_reached(
    agent: AgentProcess, coordinator: ScriptedCoordinator
) -> None:
    """A reboot is detected by the boot ID alone, so the test writes another boot ID to the journal's head."""
    pids = await run_three(agent, coordinator)
    await coordinator.stop()
    await agent.end(signal.SIGKILL)
    journal = Journal(agent.data_dir, threads_max=1)
    head, _ = await journal.load()
    await journal.save_head(replace(head, last_contact=replace(head.last_contact, boot_id="another")))
    journal.close()
    agent.start(coordinator.address)
    await until(lambda: not psutil.pid_exists(pids["second"]) and not psutil.pid_exists(pids["hour"]))
    assert psutil.pid_exists(pids["never"])
    for name in ("second", "hour"):
        reason = "the task was stopped because its node has been disconnected from the coordinators for an unknown time"
        assert agent.logged(f"task {name}: {reason}") == 1
