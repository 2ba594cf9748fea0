"""Containers of an engine that answers about some of them only: those are looked after as if nothing were wrong.

The engine is scripted.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Any
from unittest import mock

import docker  # noqa: F401 - so that no call's time goes into loading it
import pytest

from cloudless.adapters.docker import DockerExecutor, Engine, EngineLimits, container_state
from cloudless.adapters.docker.lifecycle.monitor import OOM_POLL_DELAYS_S, UNLIMITED_OOM_POLLS
from cloudless.core.model import Instance, Limits, TaskSpec
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest
from tests.unit.adapters.docker.scripted_engine import BEGAN_S, ScriptedEngine, serving
from tests.waiting import DEADLINE_S, until

LIMITS = EngineLimits(
    call_timeout_s=DEADLINE_S, probe_timeout_s=DEADLINE_S, calls_max=2, slow_call_s=0.5, retry_s=0.05, list_period_s=0.2
)


class ImpatientEngine(Engine):
    """Only calls about containers named `stuck` time out, so a busy machine cannot fail any other call."""

    async def _request(self, send: Callable[..., Any], about: str) -> Any:
        self.limits = replace(self.limits, call_timeout_s=1.0 if "stuck" in about else DEADLINE_S)
        return await super()._request(send, about)


class Agent:
    """An agent's Docker executor and the last status that it reported for each task."""

    def __init__(self, scripted: ScriptedEngine) -> None:
        self.told: dict[str, str] = {}
        self.engine = ImpatientEngine(scripted.host, LIMITS)
        # The call limiter keeps the short value. `adopt` would give up on slow containers after twice that time.
        self.engine.limits = replace(LIMITS, slow_call_s=DEADLINE_S)
        self.executor = DockerExecutor(self.engine, "a1", report_status=self._hear)

    def _hear(self, task_id: str, attempt: int, words: str) -> None:
        self.told[task_id] = words


@pytest.fixture
async def scripted() -> AsyncIterator[ScriptedEngine]:
    async with serving() as scripted:
        yield scripted


@pytest.fixture
async def agent(scripted: ScriptedEngine) -> AsyncIterator[Agent]:
    agent = Agent(scripted)
    await agent.engine.call(lambda client: None)  # connect now, so that the sockets get the long timeout
    running = asyncio.create_task(agent.executor.run())
    yield agent
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


@pytest.mark.extended
async def test_a_task_whose_container_hangs_is_unknown_until_the_engine_answers_about_it(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    scripted.add("well")
    scripted.stuck = {scripted.add(f"stuck{number}") for number in range(4)}
    waits = [asyncio.create_task(agent.executor.wait(task_id, 1)) for task_id in ("well", "stuck0", "stuck1", "stuck2")]
    await until(lambda: all("state unknown" in agent.told.get(f"stuck{number}", "") for number in range(3)))
    await until(lambda: "well" in agent.told)
    assert agent.told["well"] == ""
    scripted.containers["cloudless-well-1"]["State"]["Running"] = False
    async with asyncio.timeout(DEADLINE_S):
        assert not (await waits[0]).running
    scripted.stuck.clear()
    await until(lambda: not any(agent.told.values()))
    for wait in waits:
        wait.cancel()


async def test_an_exit_during_the_shutdown_of_the_engine_is_reported_only_when_the_engine_is_back(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    scripted.add("stopped", running=False)
    with mock.patch("cloudless.adapters.docker.engine.ping_engine", return_value="the engine is not responding"):
        waiting = asyncio.create_task(agent.executor.wait("stopped", 1))
        await until(lambda: "state unknown" in agent.told.get("stopped", ""))
        assert not waiting.done()
    async with asyncio.timeout(DEADLINE_S):
        assert (await waiting).exit_code == 0


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (143, (-1, 0, "interrupted by a stop or restart of Docker (signal 15)")),
        (255, (-1, 0, "interrupted by a stop or restart of Docker (exit code 255)")),
        (1, (1, 0, "exited with code 1 while Docker was stopping or down")),
        (0, (0, 0, "")),
    ],
)
async def test_an_exit_during_a_restart_of_the_engine_names_docker(
    agent: Agent, scripted: ScriptedEngine, code: int, expected: tuple[int, int, str]
) -> None:
    name = scripted.add("t1")
    waiting = asyncio.create_task(agent.executor.wait("t1", 1))
    await until(lambda: "t1" in agent.told and any("containers/json" in path for path in scripted.asked))
    await scripted.stop()
    await until(lambda: agent.told["t1"])
    scripted.containers[name]["State"] |= {"Running": False, "ExitCode": code}
    await scripted.start()
    async with asyncio.timeout(DEADLINE_S):
        ended = await waiting
    assert (ended.exit_code, ended.signal, ended.message) == expected


async def test_only_a_container_that_was_terminated_since_an_earlier_boot_is_attributed_to_the_host(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    for task_id, code, year in (("reset", 255, 2001), ("crashed", 1, 2001), ("killed", 143, 2999)):
        state = scripted.containers[scripted.add(task_id, running=False)]["State"]
        state |= {"ExitCode": code, "StartedAt": f"{year}-01-01T00:00:00Z"}
    assert {
        found.task_id: (found.exit_code, found.signal, found.message) for found in await agent.executor.adopt()
    } == {
        "reset": (-1, 0, "interrupted by a shutdown or reset of the host (exit code 255)"),
        "crashed": (1, 0, ""),
        "killed": (-1, 15, ""),
    }


@pytest.mark.extended
async def test_a_task_is_looked_at_again_when_anything_asked_about_its_container_hangs(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    name = scripted.add("stuck")
    waiting = asyncio.create_task(agent.executor.wait("stuck", 1))
    await until(lambda: agent.told == {"stuck": ""})
    scripted.stuck.add(name)
    await agent.executor.measure_usage(["stuck"])
    await until(lambda: "state unknown" in agent.told["stuck"])
    waiting.cancel()


@pytest.mark.extended
async def test_a_container_that_hangs_keeps_no_other_from_being_adopted_or_measured(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    scripted.add("well")
    scripted.add("ended", running=False)
    scripted.stuck.add(scripted.add("stuck", running=False))
    agent.engine.limits = LIMITS
    found = {}
    async with asyncio.timeout(DEADLINE_S):
        while not found or found["ended"].running:  # On a busy machine, any inspection can miss the time limit.
            found = {instance.task_id: instance for instance in await agent.executor.adopt()}
    assert {task_id: one.running for task_id, one in found.items()} == {"well": True, "ended": False, "stuck": True}
    assert found["stuck"].started_at_ms == found["well"].started_at_ms == BEGAN_S * 1000
    scripted.stuck.add(scripted.add("hangs"))
    async with asyncio.timeout(DEADLINE_S):
        while not (usage := await agent.executor.measure_usage(["well", "ended", "hangs"])):
            pass  # On a busy machine, the healthy container can miss the time limit too.
    assert {*usage} == {"well"}


@pytest.mark.parametrize(
    ("limits", "missing", "name"),
    [
        (Limits(memory_mb=64), "MemoryLimit", "memory"),
        (Limits(cpu_millicores=500), "CpuCfsQuota", "cpu"),
        (Limits(pids=9), "PidsLimit", "pids"),
    ],
)
async def test_nothing_is_started_without_a_limit_that_the_engine_would_drop(
    agent: Agent, scripted: ScriptedEngine, limits: Limits, missing: str, name: str
) -> None:
    scripted.more = {"info": {missing: False}, "images/web:1/json": {"Id": "sha256:1"}}
    request = StartRequest(task_id="t1", attempt=1, spec=TaskSpec(image="web:1", limits=limits))
    with pytest.raises(PermanentError, match=f"cannot enforce {name} limits"):
        await agent.executor.start(request)
    assert not [path for path in scripted.asked if "containers/create" in path]


def looks_at(scripted: ScriptedEngine, name: str) -> int:
    return sum(path.endswith(f"/containers/{name}/json") for path in scripted.asked)


async def test_out_of_memory_is_reported_even_if_the_engine_detects_it_after_the_exit(
    agent: Agent, scripted: ScriptedEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = scripted.add("t1", running=False)
    container = scripted.containers[name]
    container["HostConfig"] = {"Memory": 16 << 20}
    container["State"]["ExitCode"] = 137
    monkeypatch.setattr("cloudless.adapters.docker.lifecycle.monitor.OOM_POLL_DELAYS_S", (0.05,) * 10_000)
    waiting = asyncio.create_task(agent.executor.wait("t1", 1))
    await until(lambda: looks_at(scripted, name) >= 2)
    container["State"]["OOMKilled"] = True
    assert (await waiting).message == "the task was killed because it ran out of memory (limit 16 MB)"


@pytest.mark.extended
async def test_a_killed_container_is_inspected_for_longer_if_it_has_a_memory_limit(
    agent: Agent, scripted: ScriptedEngine
) -> None:
    suspected = "the task was killed, possibly because it ran out of memory (limit 16 MB)"
    for task_id, limit, looks, message in (
        ("limited", 16 << 20, 1 + len(OOM_POLL_DELAYS_S), suspected),
        ("unlimited", 0, 1 + UNLIMITED_OOM_POLLS, ""),
    ):
        name = scripted.add(task_id, running=False)
        container = scripted.containers[name]
        container["HostConfig"] = {"Memory": limit}
        container["State"]["ExitCode"] = 137
        ended = await agent.executor.wait(task_id, 1)
        assert (ended.signal, ended.message, looks_at(scripted, name)) == (signal.SIGKILL, message, looks)


@pytest.mark.parametrize(
    ("init", "is_reboot"), [("systemd", True), ("init", True), ("cloudless", False), ("docker-init", False)]
)
def test_a_new_system_container_counts_as_a_reboot_but_a_new_agent_container_does_not(
    monkeypatch, tmp_path, init, is_reboot
):
    (tmp_path / "comm").write_text(f"{init}\n")
    monkeypatch.setattr(container_state, "_INIT_NAME", tmp_path / "comm")
    exited = Instance(task_id="t", attempt=1, running=False, exit_code=255, started_at_ms=int(time.time() * 1000) - 500)
    assert not container_state.explain_host_stop(exited).interrupted
    now_ticks = time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK")
    monkeypatch.setattr(container_state, "start_ticks", lambda _: now_ticks)
    assert container_state.explain_host_stop(exited).interrupted == is_reboot
