"""Measure a volume before it is copied. The time that this takes is bounded for a volume that is omitted."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.volume_backups.source_tree import TreeUsage, open_entry
from cloudless.errors import BackupError

QUICK_BYTES_MAX, QUICK_INODES_MAX = 500_000_000, 10_000
"""A small server copies either amount in about three seconds."""


class _LimitError(Exception):
    """Ends a walk."""


def measure_until(top: Path, is_enough: Callable[[TreeUsage], bool]) -> TreeUsage:
    usage = TreeUsage()

    def check_limit() -> None:
        if is_enough(usage):
            raise _LimitError

    try:
        with suppress(_LimitError), open_entry(top) as entry:
            usage.add(entry, check_limit)
    except PermissionError as error:
        raise BackupError(
            f"cannot copy {top}, because the agent is not allowed to read all of its files",
            hint="run the agent as root",
        ) from error
    return usage


def measure_volume(
    top: Path, on_entry: Callable[[], None], *, may_omit: bool = False, deadline_s: float = math.inf
) -> TreeUsage | None:
    """Return None if the volume is omitted. After the monotonic deadline, return what has been counted so far."""
    if may_omit:
        usage = measure_until(top, _is_large)
        if not _is_large(usage):
            return usage
        from cloudless.adapters.volume_backups.kept_copies.database_search import may_contain_database

        if not may_contain_database(top):
            return None

    def is_overdue(usage: TreeUsage) -> bool:
        on_entry()
        return time.monotonic() > deadline_s

    return measure_until(top, is_overdue)


def _is_large(usage: TreeUsage) -> bool:
    return usage.disk_bytes > QUICK_BYTES_MAX or usage.inodes > QUICK_INODES_MAX
