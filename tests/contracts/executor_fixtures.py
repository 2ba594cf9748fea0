"""The setup that `test_executor` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.process import ProcessExecutor
from cloudless.core.model import Instance, Limits, TaskSpec
from cloudless.ports import LogChunk, LogQuery, StartRequest
from tests.contracts.task_id import TASK_ID
from tests.docker_engine import IMAGE, DockerDaemon
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.waiting import DEADLINE_S

LOG_BYTES_MAX = 200_000


@dataclass
class Harness:
    """An executor, the commands that it supports, and a way to simulate an agent restart on the same machine."""

    make: Callable[[], Any]
    commands: dict[str, tuple[str, ...]]
    beside: dict[str, tuple[str, ...]]
    executor: Any = None
    made: list[Any] = field(default_factory=list)
    image: str = ""
    ready: frozenset[str] = frozenset()
    """Commands that print a word once they can be signalled."""

    def __post_init__(self) -> None:
        self.restart()

    def restart(self) -> None:
        self.executor = self.make()
        self.made.append(self.executor)

    async def start(
        self, command: str, *, task_id: str = TASK_ID, attempt: int = 1, limits: Limits | None = None, **request: Any
    ) -> Instance:
        words = self.commands.get(command, (command,))
        spec = TaskSpec(command=words, stop_grace_s=0.3, image=self.image, limits=limits or Limits())
        instance: Instance = await self.executor.start(
            StartRequest(task_id=task_id, attempt=attempt, spec=spec, **request)
        )
        if command in self.ready:
            await self._until_ready(task_id)
        return instance

    async def _until_ready(self, task_id: str) -> None:
        async with (
            asyncio.timeout(DEADLINE_S),
            aclosing(self.executor.read_logs(task_id, LogQuery(follow=True))) as chunks,
        ):
            async for chunk in chunks:
                if b"ready" in chunk.data:
                    return

    async def wait(self, attempt: int = 1, task_id: str = TASK_ID) -> Instance:
        async with asyncio.timeout(DEADLINE_S):
            instance: Instance = await self.executor.wait(task_id, attempt)
            return instance

    async def read(self, tail_lines: int = -1, follow: bool = False) -> bytes:
        async with asyncio.timeout(DEADLINE_S):
            chunks: list[LogChunk] = [
                chunk
                async for chunk in self.executor.read_logs(TASK_ID, LogQuery(tail_lines=tail_lines, follow=follow))
            ]
        return b"".join(chunk.data for chunk in chunks)


REAL = {
    "run": ("sleep", "600"),
    "stubborn": ("sh", "-c", 'trap "" TERM; echo ready; while :; do sleep 600; done'),
    "exit 0": ("true",),
    "exit 3": ("sh", "-c", "exit 3"),
    "print": ("sh", "-c", "for i in 0 1 2 3 4 5 6 7 8 9; do echo line $i; done"),
    "eat": ("tail", "/dev/zero"),
}
# The first process of a container has to listen to a signal itself: the kernel spares it the usual effect.
DOCKER = {
    "run": ("sh", "-c", "trap 'exit 143' TERM; echo ready; sleep 600 & wait"),
    "stubborn": ("sh", "-c", 'trap "" TERM; echo ready; while :; do sleep 600; done'),
    "exit 0": ("true",),
    "exit 3": ("sh", "-c", "exit 3"),
    "print": ("sh", "-c", "for i in 0 1 2 3 4 5 6 7 8 9; do echo line $i; done"),
    "eat": ("tail", "/dev/zero"),
}
FAKE = {
    "run": ("run",),
    "stubborn": ("stubborn",),
    "exit 0": ("exit", "0"),
    "exit 3": ("exit", "3"),
    "print": ("print", "line", "10"),
    "eat": ("eat", "64"),
}
BESIDE = {
    "exit 3": ("sh", "-c", "exit 3"),
    "say": ("sh", "-c", "echo hello; echo hello >&2"),
    "variable CLOUDLESS_TASK_ID": ("sh", "-c", "echo $CLOUDLESS_TASK_ID"),
    "variable OWN": ("sh", "-c", "echo $OWN"),
    "echo": ("cat",),
    "hang": ("sh", "-c", "trap '' TERM; sleep 600"),
}
FAKE_BESIDE = {
    "exit 3": ("exit", "3"),
    "say": ("say", "hello"),
    "variable CLOUDLESS_TASK_ID": ("variable", "CLOUDLESS_TASK_ID"),
    "variable OWN": ("variable", "OWN"),
    "echo": ("echo",),
    "hang": ("hang",),
}


async def end_all(root: Path) -> None:
    """End, by pid and start time, every shim that is left under `root`."""
    executor = ProcessExecutor(root)
    try:
        for instance in await executor.adopt():
            if instance.running:
                await executor.stop(instance.task_id, instance.attempt, grace_s=0)
                await executor.wait(instance.task_id, instance.attempt)
    finally:
        executor.close()


@pytest.fixture
async def real(tmp_path: Path) -> AsyncIterator[Harness]:
    root = tmp_path / "tasks"
    harness = Harness(lambda: ProcessExecutor(root, log_bytes_max=LOG_BYTES_MAX), REAL, BESIDE)
    yield harness
    await end_all(root)
    for executor in harness.made:
        executor.close()


@pytest.fixture
def fake() -> Harness:
    machine = FakeMachine()
    return Harness(lambda: FakeExecutor(machine), FAKE, FAKE_BESIDE)


@pytest.fixture
async def docker(docker_daemon: DockerDaemon) -> AsyncIterator[Harness]:
    running: list[asyncio.Task[None]] = []

    def make() -> DockerExecutor:
        executor = DockerExecutor(Engine(docker_daemon.host), "agent-1")
        running.append(asyncio.create_task(executor.run()))
        return executor

    yield Harness(make, DOCKER, BESIDE, image=IMAGE, ready=frozenset({"run", "stubborn"}))
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)


@pytest.fixture(params=["real", "fake", pytest.param("docker", marks=pytest.mark.docker)])
def harness(request: pytest.FixtureRequest) -> Harness:
    found: Harness = request.getfixturevalue(request.param)
    return found


def root_of(harness: Harness) -> Path:
    root: Path = harness.executor._root
    return root
