"""How quickly a real agent reacts to events, with two scripted coordinators.

The tests in tests/processes check that each reaction happens. This section measures how long it takes. The time until
a task is stopped is divided by the task's `stopAfter`, and the message rate by the heartbeat rate.
"""

from __future__ import annotations

import os
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import psutil

from cloudless.adapters.name_server.control_connection import stop_server
from cloudless.core.model import Probe, ProbeKind, TaskDesired
from cloudless.rpc.v1 import agent_pb2
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_least, at_most
from tests.processes.agent_process import AgentProcess, Pair, assign_all, both_open, other_of, primary_of
from tests.processes.scripted_coordinator import ScriptedCoordinator, build_task
from tests.waiting import until

STOP_AFTER_S = 1.5
PROBED_TASKS = 200
_ROUNDS_MAX = 3


async def measure(bench: Bench) -> list[Figure]:
    async def sample(reaction: Callable[[], Awaitable[float]]) -> tuple[float, ...]:
        return tuple([await reaction() for _ in range(min(bench.rounds, _ROUNDS_MAX))])

    figures = []
    for name, text in (
        ("stopped", "the primary coordinator stops"),
        ("shed", "the primary coordinator sheds the session"),
    ):
        times_s = await sample(partial(_fail_over, shed=name == "shed"))
        figures.append(Figure(f"failover_{name}", f"agent failover time when {text}", "s", times_s, at_most(1.0)))
    for name, text, number, goal in (
        ("disconnected", "no coordinator is reachable", None, 2.7),
        ("killed", "the agent is killed", signal.SIGKILL, 4.0),
        ("frozen", "the agent is frozen", signal.SIGSTOP, 4.0),
    ):
        ratios = await sample(partial(_stop_after, number))
        description = f"time until the task stops when {text}, relative to stopAfter"
        figures.append(Figure(f"stop_{name}", description, "ratio", ratios, at_most(goal)))
    tasks = bench.size(PROBED_TASKS)
    text = f"messages sent per heartbeat period while {tasks} tasks are probed"
    return [*figures, Figure("probed", text, "ratio", (await _message_rate(tasks),), at_least(0.5))]


@asynccontextmanager
async def running_agent(
    *tasks: TaskDesired, alone: bool = False, **environment: str
) -> AsyncIterator[tuple[AgentProcess, Pair]]:
    """Run an agent with the production limits, and wait until its tasks run."""
    async with AsyncExitStack() as stack:
        agent = AgentProcess(
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cloudless-bench-"))) / "agent"
        )
        agent.patient = False
        agent.alone = alone
        stack.callback(stop_server, agent.data_dir)
        stack.push_async_callback(agent.discard)
        pair = ScriptedCoordinator("c1"), ScriptedCoordinator("c2")
        for coordinator in pair:
            await coordinator.start()
            stack.push_async_callback(coordinator.stop)
        assign_all(pair, *tasks)
        agent.start(*(coordinator.address for coordinator in pair), **environment)
        await both_open(pair)
        await until(lambda: all(primary_of(pair).state(task.id) == "RUNNING" for task in tasks))
        yield agent, pair


async def _fail_over(*, shed: bool) -> float:
    async with running_agent(build_task("t1", "sleep", "600")) as (_, pair):
        primary = primary_of(pair)
        started_s = time.monotonic()
        if shed:
            primary.stream.send(shed=agent_pb2.Shed(reason="stopping"))
        else:
            await primary.stop()
        await until(lambda: other_of(pair, primary).state("t1") == "RUNNING")
        return time.monotonic() - started_s


async def _stop_after(number: signal.Signals | None) -> float:
    """Send a signal to the agent, or stop both coordinators if there is no signal."""
    async with running_agent(build_task("t1", "sleep", "600", stop_after_s=STOP_AFTER_S)) as (agent, pair):
        report = primary_of(pair).newest("t1")
        assert report is not None
        started_s = time.monotonic()
        if number is None:
            for coordinator in pair:
                await coordinator.stop()
        else:
            os.kill(agent.pid, number)
        await until(lambda: not psutil.pid_exists(report.pid))
        return (time.monotonic() - started_s) / STOP_AFTER_S


async def _message_rate(count: int) -> float:
    probe = Probe(kind=ProbeKind.EXEC, command=("test", "-e", "ok"), period_s=3.0)
    tasks = [build_task(f"t{number}", "sleep", "600", readiness_probe=probe) for number in range(count)]
    async with running_agent(*tasks) as (agent, pair):
        primary = primary_of(pair)
        messages, started_s = primary.stream.messages, time.monotonic()
        for task in tasks:
            (agent.data_dir / "tasks" / task.id / "home/ok").touch()
        await until(lambda: all((report := primary.newest(task.id)) and report.ready for task in tasks))
        return (primary.stream.messages - messages) * primary.period_s / (time.monotonic() - started_s)
