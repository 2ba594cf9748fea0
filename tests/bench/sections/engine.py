"""How long an agent takes for other work while Docker hangs. Needs root and Docker, and starts its own engine.

The tests in tests/processes check that the work gets done. This section measures how long it takes.
"""

from __future__ import annotations

import asyncio
import signal
import tempfile
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import psutil

from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most
from tests.bench.sections.reactions import running_agent
from tests.docker_engine import DockerDaemon, find_lack
from tests.processes.agent_docker_fixtures import build_container, state, told
from tests.processes.agent_process import primary_of
from tests.processes.docker_executor_fixtures import PATIENT, Agent
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

CALL_TIMEOUT_S = 5.0


async def measure(bench: Bench) -> list[Figure]:
    if lack := find_lack():
        raise Lacking(lack)
    daemon = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
    try:
        daemon.start()
        daemon.load_image()
        container_s = await _run_beside_hung_containers(daemon)
        process_s, exit_s = await _work_beside_frozen_engine(daemon)
    finally:
        daemon.discard()
    return [
        Figure(
            "container",
            "time to run a container while three other containers hang",
            "s",
            (container_s,),
            at_most(CALL_TIMEOUT_S),
        ),
        Figure("process", "time to start a process task while Docker is frozen", "s", (process_s,), at_most(5.0)),
        Figure("exit", "time for the agent to exit after SIGTERM while Docker is frozen", "s", (exit_s,), at_most(3.0)),
    ]


async def _run_beside_hung_containers(daemon: DockerDaemon) -> float:
    hung = {"h1", "h2", "h3"}
    agent = Agent(daemon, limits=replace(PATIENT, call_timeout_s=CALL_TIMEOUT_S))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(agent.end)
        for task_id in hung:
            shim = psutil.Process((await agent.start(task_id=task_id)).pid).parent()
            stack.callback(asyncio.create_task(agent.wait(task_id)).cancel)
            shim.suspend()
            stack.callback(shim.resume)
        for task_id in hung:
            await agent.executor.stop(task_id, 1, grace_s=0.5)
        await until(lambda: {task_id for task_id, _, message in agent.told if "state unknown" in message} == hung)
        started_s = time.monotonic()
        await agent.start("exit 7", task_id="healthy")
        await agent.wait("healthy")
        return time.monotonic() - started_s


async def _work_beside_frozen_engine(daemon: DockerDaemon) -> tuple[float, float]:
    """Return how long a process start takes behind six container starts, and how long the agent takes to exit."""
    environment = {"CLOUDLESS_DOCKER_HOST": daemon.host, "CLOUDLESS_DOCKER_ENABLED": "auto"}
    async with running_agent(build_container("t1"), **environment) as (agent, pair):
        daemon.freeze()
        try:
            containers = [build_container(f"c{number}") for number in range(6)]
            started_s = time.monotonic()
            primary_of(pair).stream.assign(*containers, build_task("p1", "sleep", "600"), revision=11, complete=False)
            await until(lambda: state(pair, "p1") == "RUNNING")
            process_s = time.monotonic() - started_s
            await until(lambda: "state unknown" in told(pair, "t1"))
            started_s = time.monotonic()
            await agent.end(signal.SIGTERM)
            return process_s, time.monotonic() - started_s
        finally:
            daemon.thaw()
