"""The setup that `test_process_confinement` shares with other test modules."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from cloudless.adapters.process import ProcessExecutor
from cloudless.adapters.process.attempt_directory import Attempt
from cloudless.adapters.process.cgroups import (
    TaskGroup,
)
from cloudless.core.model import Instance, TaskSpec
from cloudless.ports import LogQuery, StartRequest
from tests.contracts.task_id import TASK_ID
from tests.waiting import DEADLINE_S


@dataclass
class Rig:
    """An executor on a directory that other users may get to."""

    root: Path
    parent: str = "cloudless"
    executor: ProcessExecutor = field(init=False)

    def __post_init__(self) -> None:
        self.executor = ProcessExecutor(self.root, cgroup_parent=self.parent)

    def restart(self) -> None:
        self.executor.close()
        self.executor = ProcessExecutor(self.root, cgroup_parent=self.parent)

    async def start(self, script: str, attempt: int = 1, task_id: str = TASK_ID, **spec: Any) -> Instance:
        kept, gpus = spec.pop("kept", {}), spec.pop("gpus", ())
        task = TaskSpec(command=("sh", "-c", script), stop_grace_s=0.3, **spec)
        return await self.executor.start(
            StartRequest(task_id=task_id, attempt=attempt, spec=task, volumes=kept, gpus=gpus)
        )

    async def run(self, script: str, attempt: int = 1, **spec: Any) -> list[str]:
        """Run a script to its end and return the lines it wrote."""
        await self.start(script, attempt, **spec)
        ended = await self.wait(attempt)
        lines = await self.read()
        assert (ended.exit_code, ended.signal) == (0, 0), (ended, lines)
        return lines

    async def wait(self, attempt: int = 1) -> Instance:
        async with asyncio.timeout(DEADLINE_S):
            return await self.executor.wait(TASK_ID, attempt)

    async def read(self) -> list[str]:
        chunks = [chunk async for chunk in self.executor.read_logs(TASK_ID, LogQuery())]
        return b"".join(chunk.data for chunk in chunks).decode().splitlines()

    @property
    def home(self) -> Path:
        return self.root / TASK_ID / "home"

    @property
    def group(self) -> TaskGroup:
        return self.executor._groups.find(TASK_ID)

    def shim(self) -> int:
        state = Attempt(self.root / TASK_ID / "1", TASK_ID, 1).read_state()
        assert state
        return state.shim_pid


@pytest.fixture
def directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="confined-") as name:
        Path(name).chmod(0o711)
        yield Path(name)


@pytest.fixture
async def rig(directory: Path) -> AsyncIterator[Rig]:
    rig = Rig(directory / "tasks")
    yield rig
    for instance in await rig.executor.adopt():
        if instance.running:
            await rig.executor.stop(instance.task_id, instance.attempt, grace_s=0)
            await rig.executor.wait(instance.task_id, instance.attempt)
        await rig.executor.remove(instance.task_id)
    rig.executor.close()
