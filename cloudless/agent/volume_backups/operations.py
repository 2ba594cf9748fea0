"""Run a backup, verification or restore for as long as its RPC stream is open.

A repeated request cancels the previous operation, whose leader may have disappeared without closing its connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, TypeVar

from cloudless.core.volume_backups.repository_access import RepositoryAccess
from cloudless.errors import BackupError, Unavailable
from cloudless.rpc.v1 import agent_backup_pb2 as pb

PROGRESS_PERIOD_S = 1.0
Response = TypeVar("Response")
Connect = Callable[[RepositoryAccess], AbstractAsyncContextManager[RepositoryAccess]]
"""Makes a repository reachable for restic during a `with` block."""


@dataclass(slots=True)
class Progress:
    phase: str = "preparing"
    done_bytes: int = 0
    total_bytes: int = 0

    def update(self, phase: str, done_bytes: int = 0, total_bytes: int = 0) -> None:
        self.phase, self.done_bytes, self.total_bytes = phase, done_bytes, total_bytes

    def to_message(self) -> pb.AgentBackupProgress:
        return pb.AgentBackupProgress(phase=self.phase, done_bytes=self.done_bytes, total_bytes=self.total_bytes)


class Operations:
    """The operations that are running or cleaning up. Operations with the same key never overlap."""

    def __init__(self) -> None:
        self._tasks: dict[tuple[str, ...], asyncio.Task[Any]] = {}

    async def stream(
        self, key: tuple[str, ...], work: Callable[[Progress], Awaitable[Any]], response: Callable[..., Response]
    ) -> AsyncGenerator[Response, None]:
        """Yield progress responses until `work` finishes, and then its result."""
        progress = Progress()
        while (previous := self._tasks.get(key)) is not None:
            _cancel_once(previous)
            yield response(progress=progress.to_message())
            await asyncio.wait({previous}, timeout=PROGRESS_PERIOD_S)
        task = self._tasks[key] = asyncio.create_task(_run(work, progress))
        task.add_done_callback(lambda _: self._tasks.pop(key))
        try:
            while not task.done():
                yield response(progress=progress.to_message())
                await asyncio.wait({task}, timeout=PROGRESS_PERIOD_S)
            if task.cancelled():
                raise Unavailable("the operation was superseded by a newer request")
            yield response(result=task.result())
        finally:
            _cancel_once(task)
            await asyncio.wait({task})


def _cancel_once(task: asyncio.Task[Any]) -> None:
    if not task.cancelling():  # a second cancellation would interrupt the cleanup
        task.cancel()


async def _run(work: Callable[[Progress], Awaitable[Any]], progress: Progress) -> Any:
    try:
        return await work(progress)
    except OSError as error:
        raise BackupError(f"a file operation failed on the node: {error}", hint="check the node's disk") from error
