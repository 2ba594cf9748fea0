"""Detect a program that stores its data in a directory that is named after its container's host name."""

from __future__ import annotations

import os
from collections import deque
from contextlib import suppress
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.errors import PermanentError

DIRECTORIES_MAX = 200
ENTRIES_MAX = 1000


def has_hostname_directory(top: Path, sub_path: str, hostname: str) -> bool:
    """Search the upper levels of a mount, without following symlinks. This function blocks."""
    with suppress(OSError, PermanentError), open_beneath(top, sub_path) as target:
        pending = deque([f"/proc/self/fd/{target.handle}"])
        for _ in range(DIRECTORIES_MAX):
            if not pending:
                break
            children = _list_directories(pending.popleft())
            if any(hostname in child.name for child in children):
                return True
            pending.extend(child.path for child in children)
    return False


def _list_directories(path: str) -> list[os.DirEntry[str]]:
    with suppress(OSError), os.scandir(path) as entries:
        return [entry for entry in islice(entries, ENTRIES_MAX) if entry.is_dir(follow_symlinks=False)]
    return []
