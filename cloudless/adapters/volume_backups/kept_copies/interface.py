"""The agent's interface to the processes of this package."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from cloudless.adapters.volume_backups.child_process import ChildProcess
from cloudless.adapters.volume_backups.staging_copy import OnProgress, StagingCopy
from cloudless.errors import TemporaryError


class Source(NamedTuple):
    """A volume's directory. `base` may be missing, and must be renamed to `staging` after the survey."""

    path: str
    staging: str
    base: str
    may_omit: bool


class Need(NamedTuple):
    """The size of a copy, and the space that it takes in addition to its base."""

    is_omitted: bool = False
    size_bytes: int = 0
    new_bytes: int = 0
    new_inodes: int = 0


class KeptCopy(StagingCopy):
    """Call `survey`, `run_live_passes`, `copy_frozen` unless the copy is stable, and `commit`.

    `is_busy` stays true if a step is canceled, after which the worker is unusable. `has_failed` means that the worker
    has reported an error. Its death, for example for a lack of memory, is a TemporaryError.
    """

    is_busy = has_failed = False

    async def survey(self, *, is_estimate: bool = False) -> list[Need]:
        """Return the need of each source. An estimate takes only seconds, and may be too low."""
        result = await self._run_step("estimate" if is_estimate else "survey")
        return [Need(**need) for need in result["needs"]]

    async def run_live_passes(self, *, is_repeated: bool = False) -> bool:
        """Return whether the copy is stable: nothing has written to the volumes during the last passes."""
        result = await self._run_step("repeat_pass" if is_repeated else "copy_live")
        self._pass_s = result["pass_s"]
        return bool(result["is_stable"])

    async def commit(self) -> tuple[str, int]:
        """Make the copy durable. Return the clock's epoch, and a time at or just before the copy's instant."""
        result = await self._run_step("commit")
        return result["epoch"], result["instant_ns"]

    async def _run_step(self, step: str) -> dict[str, Any]:
        self.is_busy = True
        result = await super()._run_step(step)
        self.is_busy = False
        return result

    async def _receive(self) -> dict[str, Any]:
        message = await super()._receive()
        self.has_failed = not message or "error" in message
        if not message:
            raise TemporaryError(
                "the process that copies the volumes exited unexpectedly", hint="check the agent's log"
            )
        return message


@asynccontextmanager
async def start_kept_copy(
    sources: Sequence[Source], directory: Path, reserve_bytes: int, on_progress: OnProgress
) -> AsyncIterator[KeptCopy]:
    """Start a worker. `directory` is on the file system of the copies."""
    worker = await ChildProcess.start("kept_copies.worker")
    try:
        documents = [source._asdict() for source in sources]
        worker.send({"sources": documents, "directory": str(directory), "reserve_bytes": reserve_bytes})
        yield KeptCopy(worker, on_progress)
    finally:
        await worker.kill()


async def select_unchanged_since(top: Path, times_ns: Sequence[int], timeout_s: float) -> list[int]:
    """Return the times since which no ctime in a directory has changed. Return none after an error or a timeout."""
    worker = await ChildProcess.start("kept_copies.change_search")
    try:
        worker.send({"top": str(top), "times_ns": times_ns})
        worker.send("search")
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                return list((await worker.receive()).get("unchanged_since_ns", ()))
        return []
    finally:
        await worker.kill()
