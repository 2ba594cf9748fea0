"""The agent's interface to `copy_worker` and `tree_digest`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.volume_backups.child_process import ChildProcess
from cloudless.adapters.volume_backups.copy_on_write import delete_snapshot
from cloudless.adapters.volume_backups.freeze import TIMEOUT_HINT
from cloudless.errors import BackupError, FreezeTimeout, InsufficientDiskSpace

SILENCE_MAX_S = 900.0
FROZEN_SPEEDUP_MAX = 2.0
"""How much faster than a live pass the frozen pass may be, because it does not compete with the tasks."""

OnProgress = Callable[[int, int], None]
"""Receives the bytes that are done and the total, which is 0 if it is unknown."""


def require_short_freeze(pass_s: float, timeout_s: float) -> None:
    """Raise FreezeTimeout if a live pass has shown that the frozen pass cannot finish in time."""
    if pass_s > FROZEN_SPEEDUP_MAX * timeout_s:
        raise FreezeTimeout(
            f"copying the volume's changes takes about {pass_s:.1f} s, which exceeds the freeze timeout of "
            f"{timeout_s:g} s, so its containers were not paused",
            hint=TIMEOUT_HINT,
        )


class StagingCopy:
    """A copy in progress. The methods raise BackupError."""

    def __init__(self, worker: ChildProcess, on_progress: OnProgress) -> None:
        self._worker = worker
        self._on_progress = on_progress
        self.method = ""
        self.captured_at_ms = 0
        self._pass_s = 0.0

    @property
    def is_consistent(self) -> bool:
        return bool(self.captured_at_ms)

    @property
    def is_running(self) -> bool:
        return self._worker.is_running

    async def copy_live(self) -> None:
        """Check the free space and copy the volumes. The copy is consistent if it needs no freeze."""
        result = await self._run_step("copy_live")
        self.method, self.captured_at_ms = result["method"], result.get("captured_at_ms", 0)
        self._pass_s = result.get("pass_s", 0.0)

    def require_short_freeze(self, timeout_s: float) -> None:
        require_short_freeze(self._pass_s, timeout_s)

    async def update_live(self) -> None:
        """Run live passes, which reuse the files that an earlier worker has copied."""
        await self._run_step("update_live")

    async def copy_frozen(self) -> None:
        """Make the copy consistent. Nothing may write to the volumes during this call."""
        self.captured_at_ms = (await self._run_step("copy_frozen"))["captured_at_ms"]

    async def finish(self) -> list[tuple[int, int]]:
        """Return the number and the total size of the regular files of each volume."""
        return [(count, size_bytes) for count, size_bytes in (await self._run_step("finish"))["totals"]]

    async def _run_step(self, step: str) -> dict[str, Any]:
        self._worker.send(step)
        while "progress" in (message := await self._receive()):
            self._on_progress(*message["progress"])
        if not message:
            raise BackupError("the process that copies the volume exited unexpectedly", hint="check the agent's log")
        if "error" in message:
            error_class = InsufficientDiskSpace if message.get("is_full") else BackupError
            raise error_class(message["error"], hint=message.get("hint", ""))
        return message

    async def _receive(self) -> dict[str, Any]:
        try:
            async with asyncio.timeout(SILENCE_MAX_S):
                return await self._worker.receive()
        except TimeoutError as error:
            raise BackupError(
                f"copying the volume made no progress for {SILENCE_MAX_S:g} s", hint="check the node's disk"
            ) from error


@asynccontextmanager
async def start_copy(
    staging_dirs: Mapping[Path, Path],
    snapshot: Path,
    reserve_bytes: int,
    on_progress: OnProgress,
    *,
    reserve_inodes: int = 0,
    is_default: bool = False,
) -> AsyncIterator[StagingCopy]:
    """Start a worker. `staging_dirs` maps volume directories to empty directories next to the unused `snapshot`."""
    worker = await ChildProcess.start("short_freeze_worker" if is_default else "copy_worker")
    try:
        paths = {str(source): str(staging) for source, staging in staging_dirs.items()}
        reserves = {"reserve_bytes": reserve_bytes, "reserve_inodes": reserve_inodes}
        worker.send({"staging_dirs": paths, "snapshot": str(snapshot), **reserves})
        yield StagingCopy(worker, on_progress)
    finally:
        await worker.kill()
        await asyncio.to_thread(delete_snapshot, snapshot)


async def compute_digest(tops: Sequence[Path]) -> str:
    """Return the digest of the volumes' directories, or "" if there is none, for example because a file vanished."""
    worker = await ChildProcess.start("tree_digest")
    try:
        worker.send({"tops": list(map(str, tops))})
        worker.send("compute")
        with suppress(TimeoutError):
            async with asyncio.timeout(SILENCE_MAX_S):
                return str((await worker.receive()).get("digest", ""))
        return ""
    finally:
        await worker.kill()
