"""Commands beside tasks, from a caller through a coordinator to an agent: real gRPC, a fake machine.

What is not shown here, processes and terminals, is in `tests/integration/test_exec.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.agent.api.exec import AgentExec
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.freeze_gate import FreezeHold
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import TaskState
from cloudless.errors import AgentUnreachable, CloudlessError, Conflict, InvalidSpec, NotFound, Unavailable
from cloudless.rpc.v1 import exec_pb2 as pb
from cloudless.settings import AgentSettings
from tests.unit.agent.exec_fixtures import AT_ONCE_MAX, World, start
from tests.unit.agent.exec_fixtures import world as world
from tests.waiting import DEADLINE_S, until


async def heard(call: Any) -> tuple[int | None, bytes, bytes]:
    """Return exit code and both streams of a call, or raise what it failed with, typed."""
    code, said = None, {"stdout": b"", "stderr": b""}
    try:
        async with asyncio.timeout(DEADLINE_S):
            async for answer in call:
                match answer.WhichOneof("body"):
                    case "output":
                        said[answer.output.stream] += answer.output.data
                    case "exit_code":
                        code = answer.exit_code
                    case "started":
                        assert (answer.started.task_id, answer.started.node_id) == ("web-0", "n1")
    except grpc.aio.AioRpcError as error:
        raise from_rpc_error(error) from error
    return code, said["stdout"], said["stderr"]


async def test_output_and_exit_code_are_returned_and_the_caller_is_recorded(world: World) -> None:
    assert await heard(world.call(start("say", "secret"))) == (0, b"secret\n", b"secret\n")
    assert await heard(world.call(start("/bin/exit", "7"))) == (127, b"", b"cannot run /bin/exit: command not found\n")
    assert await heard(world.call(start("exit", "7"))) == (7, b"", b"")
    told = [(event.kind, event.subject, event.message) for event in world.access.events]
    assert told[0] == (
        "TaskExec",
        "task/web-0",
        "ran the program 'say' on node n1 (default/web)",
    )
    assert len(told) == 3
    assert "secret" not in str(told)


async def test_input_goes_in_piece_by_piece_and_its_end_too(world: World) -> None:
    call = world.open()
    await call.write(start("echo", stdin=True))
    for word in (b"one", b"two"):
        await call.write(pb.ExecTaskRequest(input=word))
    await call.write(pb.ExecTaskRequest(end_of_input=True))
    assert await heard(call) == (0, b"onetwo", b"")
    ended = world.call(start("echo", stdin=True), pb.ExecTaskRequest(input=b"x"))
    assert await heard(ended) == (0, b"x", b""), "who says no more has ended the input"


async def test_a_command_waits_for_a_freeze_and_does_not_delay_the_next_one(world: World) -> None:
    gate, reached_gate = world.runner.freeze_gate, asyncio.Event()
    gate.hold = FreezeHold(lambda desired: reached_gate.set() or True, DEADLINE_S)
    call = world.open()
    await call.write(start("hang"))
    await until(reached_gate.is_set)
    assert world.machine.executions == 0
    gate.release()
    assert (await call.read()).WhichOneof("body") == "started"
    assert (world.machine.executions, gate.starting) == (1, [])
    call.cancel()


async def test_a_caller_that_goes_away_takes_the_command_with_it(world: World) -> None:
    call = world.open()
    await call.write(start("hang"))
    await until(lambda: world.machine.executions == 1)
    call.cancel()
    await until(lambda: world.machine.executions == 0)


@pytest.mark.extended
async def test_losing_the_agent_is_reported(world: World) -> None:
    call = world.open()
    await call.write(start("hang"))
    await until(lambda: world.machine.executions == 1)
    await world.agent.stop(0)
    with pytest.raises(Unavailable):
        await heard(call)
    await until(lambda: world.machine.executions == 0)
    with pytest.raises(AgentUnreachable):
        await heard(world.call(start("exit", "0")))


@pytest.mark.parametrize(
    ("requests", "error", "words"),
    [
        ((), InvalidSpec, "start"),
        ((pb.ExecTaskRequest(input=b"x"),), InvalidSpec, "start"),
        ((pb.ExecTaskRequest(),), InvalidSpec, "start"),
        ((start(),), InvalidSpec, "start.command"),
        ((start(""),), InvalidSpec, "start.command"),
        ((start("a\0b"),), InvalidSpec, "NUL"),
        ((start("x" * 70_000),), InvalidSpec, "at most"),
        ((start(*["x"] * 2_000),), InvalidSpec, "at most"),
        ((start("exit", "0", task_id=""),), InvalidSpec, "start.task_id"),
        ((start("exit", "0", task_id="web-9"),), NotFound, "web-9"),
        ((start("hang"), start("hang")), InvalidSpec, "once"),
        (
            (start("hang"), pb.ExecTaskRequest(input=b"x")),
            InvalidSpec,
            "requires `start.stdin` to be set when the exec session starts",
        ),
        ((start("hang", stdin=True), pb.ExecTaskRequest(input=b"x" * 70_000)), InvalidSpec, "at most"),
    ],
)
async def test_what_cannot_be_is_refused_and_leaves_nothing(
    world: World, requests: tuple[pb.ExecTaskRequest, ...], error: type[CloudlessError], words: str
) -> None:
    with pytest.raises(error) as caught:
        await heard(world.call(*requests))
    problems = getattr(caught.value, "problems", ())
    assert words in str(caught.value) + "".join(f"{problem}" for problem in problems)
    await until(lambda: world.machine.executions == 0)


async def test_a_task_that_has_ended_has_nothing_beside_it(world: World) -> None:
    world.machine.end("web-0", 1, exit_code=0)
    await until(lambda: world.runner.tasks["web-0"].state is not TaskState.RUNNING)
    with pytest.raises(NotFound):
        await heard(world.call(start("exit", "0")))
    world.access.cluster.report("web-0", TaskState.FAILED)
    with pytest.raises(Conflict, match="has terminated"):
        await heard(world.call(start("exit", "0")))


async def test_an_agent_that_does_not_know_its_tasks_yet_denies_none(tmp_path: Path) -> None:
    journal = Journal(tmp_path, threads_max=1)
    runner = TaskComponents(
        AgentSettings(node_id="n1"), AgentLimits(), {}, journal, ReportBuffer(), SystemClock()
    ).runner

    async def ask() -> None:
        async def say() -> AsyncIterator[pb.ExecTaskRequest]:
            yield start("exit", "0")

        await anext(AgentExec("n1", runner).ExecTask(say(), None))

    with pytest.raises(AgentUnreachable, match="yet"):
        await ask()
    await runner.recover((), incarnation=1)
    with pytest.raises(NotFound):
        await ask()
    journal.close()


async def test_what_cannot_be_written_down_is_not_done(world: World) -> None:
    world.access.refuse = Unavailable("no quorum")
    with pytest.raises(Unavailable, match="no quorum"):
        await heard(world.call(start("say", "x")))
    assert world.machine.executions == 0


async def test_a_coordinator_limits_concurrent_exec_sessions(world: World) -> None:
    calls = []
    for _ in range(AT_ONCE_MAX):
        calls.append(world.open())
        await calls[-1].write(start("hang"))
    await until(lambda: world.machine.executions == AT_ONCE_MAX)
    with pytest.raises(Unavailable, match="another coordinator"):
        await heard(world.call(start("exit", "0")))
    for call in calls:
        call.cancel()
    await until(lambda: world.machine.executions == 0)
    assert await heard(world.call(start("exit", "0"))) == (0, b"", b"")
