"""Measure a directory on Btrfs, counting the data that its snapshots and clones share only once."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.btrfs.support import find_program
from cloudless.errors import TemporaryError


async def measure_footprint(directory: Path) -> int:
    """Return the size in bytes. Raises TemporaryError or OSError."""
    command = (find_program("btrfs") or "btrfs", "filesystem", "du", "--summarize", "--raw", directory)
    process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=DEVNULL)
    try:
        output, _ = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    try:
        _, exclusive, shared, *_ = output.splitlines()[-1].split()
        return int(exclusive) + int(shared)
    except (IndexError, ValueError) as error:
        raise TemporaryError(f"cannot determine the size of {directory}") from error
