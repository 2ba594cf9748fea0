"""Free disk space for a pushed image or folder, or report the command that would."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.agent.state.artifact_files import ArtifactFiles, ArtifactRef
from cloudless.core.text.quantities import format_size
from cloudless.errors import NoSpace

_OTHER_REMEDY = "free up other space or enlarge the disk; `cloudless node top --disk` shows what uses it"


class PruneCommand(NamedTuple):
    command: str
    deleted: Collection[ArtifactRef]


async def _reclaim_nothing(namespace: str) -> Sequence[PruneCommand] | None:
    return None


class ArtifactSpace:
    """Keeps `reserve_bytes` free on the disks that store artifacts and loaded images.

    `reclaim` deletes what the node can delete without a user. It returns the commands that would delete more, mildest
    first, or None if they are unknown.
    """

    def __init__(self, files: ArtifactFiles, reserve_bytes: int) -> None:
        self.reserve_bytes = reserve_bytes
        self.reclaim: Callable[[str], Awaitable[Sequence[PruneCommand] | None]] = _reclaim_nothing
        self._files = files

    async def require(self, namespace: str, action: str, directory: Path, measure_need: Callable[[], int]) -> None:
        """See `ArtifactProvider.require_space`."""

        def measure() -> tuple[int, int]:
            return measure_need(), measure_space(directory).free_bytes - self.reserve_bytes

        needed_bytes, free_bytes = await asyncio.to_thread(measure)
        if needed_bytes <= max(0, free_bytes):
            return
        commands = await self.reclaim(namespace)
        needed_bytes, free_bytes = await asyncio.to_thread(measure)
        if needed_bytes <= max(0, free_bytes):
            return
        remedy = _OTHER_REMEDY
        if commands is not None:
            with suppress(OSError):
                remedy = await asyncio.to_thread(self._select_remedy, commands, directory, needed_bytes - free_bytes)
        raise NoSpace(
            f"the node does not have enough disk space: {action} needs {format_size(needed_bytes)}, but only "
            f"{format_size(max(0, free_bytes))} is free; {remedy}"
        )

    def _select_remedy(self, commands: Sequence[PruneCommand], directory: Path, missing_bytes: int) -> str:
        is_same_disk = directory.stat().st_dev == self._files.root.parent.stat().st_dev
        for command, deleted in commands if is_same_disk else ():
            if (freed_bytes := self._files.measure_exclusive(deleted)) >= missing_bytes:
                return f"run `{command}` to free {format_size(freed_bytes)}"
        return f"deleting old images would not free enough, so {_OTHER_REMEDY}"
