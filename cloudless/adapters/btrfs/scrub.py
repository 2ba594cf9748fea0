"""Verify the checksums of a Btrfs file system at low priority. The functions raise OSError."""

from __future__ import annotations

import asyncio
import errno
import re
import signal
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.btrfs.support import find_program

SPEED_MAX_BYTES_PER_S = 30 << 20
_IDLE_CLASS = "3"
_UNCORRECTABLE_EXIT_CODE = 3


class ScrubResult(NamedTuple):
    corrected_errors: int
    uncorrectable_errors: int


async def scrub(path: Path) -> ScrubResult:
    """Read the whole file system that contains `path`. Cancellation stops the scrub.

    Raises BlockingIOError if another scrub is running.
    """
    process = await asyncio.create_subprocess_exec(
        *(find_program("btrfs") or "btrfs", "scrub", "start", "-B", "-R", "-c", _IDLE_CLASS, path),
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=PIPE,
    )
    try:
        output, errors = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.send_signal(signal.SIGINT)
    counts = dict(re.findall(r"(\w+_errors): (\d+)", output.decode(errors="replace")))
    if process.returncode not in (0, _UNCORRECTABLE_EXIT_CODE) or not counts.keys() >= set(ScrubResult._fields):
        reason = errors.decode(errors="replace").strip().partition("\n")[0]
        code = errno.EINPROGRESS if b"already running" in errors else errno.EIO
        raise OSError(code, reason or f"btrfs exited with code {process.returncode}")
    return ScrubResult(*(int(counts[name]) for name in ScrubResult._fields))


def limit_scrub_speed(pool_file: Path) -> None:
    """Limit the scrubs of a mounted file. Loop devices ignore I/O priorities. This needs Linux 5.14 or newer."""
    for backing_file in Path("/sys/fs/btrfs").glob("*/devices/*/loop/backing_file"):
        if backing_file.read_text().rstrip("\n") == str(pool_file.resolve()):
            for setting in backing_file.parents[3].glob("devinfo/*/scrub_speed_max"):
                setting.write_text(str(SPEED_MAX_BYTES_PER_S))
