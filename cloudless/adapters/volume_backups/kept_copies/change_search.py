"""The process that finds out whether anything in a directory has changed since given times, without reading a file."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cloudless.adapters.volume_backups import copy_worker
from cloudless.adapters.volume_backups.source_tree import SourceEntry, list_names, open_entry
from cloudless.adapters.volume_backups.timestamp_trust import has_changed_before


class ChangeSearch:
    """`times_ns` are readings of the coarse clock."""

    def __init__(self, top: str, times_ns: list[int]) -> None:
        self._top = Path(top)
        self._times_ns = sorted(times_ns, reverse=True)

    def search(self) -> dict[str, Any]:
        """Return the times since which nothing has changed."""
        with open_entry(self._top) as top:
            for status in _list_statuses(top):
                while self._times_ns and not has_changed_before(status, self._times_ns[-1]):
                    self._times_ns.pop()
                if not self._times_ns:
                    break
        return {"unchanged_since_ns": self._times_ns}


def _list_statuses(directory: SourceEntry) -> Iterator[os.stat_result]:
    """A directory is read again at the end, because an entry may have been renamed during the listing."""
    yield directory.status
    for name in list_names(directory.proc_path):
        status = os.lstat(name, dir_fd=directory.fd)
        if stat.S_ISDIR(status.st_mode):
            with open_entry(name, directory) as child:
                yield from _list_statuses(child)
        else:
            yield status
    yield os.fstat(directory.fd)


def main() -> None:
    copy_worker.main(ChangeSearch)
