"""Check whether paths in a volume contain data that a service would miss. The functions block."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path

from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.agent.state.folder_sync import read_sync_state
from cloudless.core.artifacts.file_index import Entry
from cloudless.errors import PermanentError

DIRECTORIES_MAX = 2_000
COMPARED_BYTES_MAX = 16 << 20


def check_paths(volume: Path, paths: Iterable[str], *, is_claim: bool) -> dict[str, bool]:
    """Return the value of `FindDatabasesResponse.has_files`. Only a claim can be filled from a folder."""
    results = {}
    for path in paths:
        with suppress(OSError, PermanentError):
            results[path] = _has_data(volume, path, is_claim)
    return results


def _has_data(volume: Path, path: str, is_claim: bool) -> bool:
    try:
        with open_beneath(volume, path) as target:
            opened = Path(f"/proc/self/fd/{target.handle}")
            if target.is_directory:
                return _has_nonempty_file(target.handle)
            pushed = _find_pushed_file(volume, target.path) if is_claim else None
            return opened.stat().st_size > 0 and not _has_content(opened, pushed)
    except (FileNotFoundError, NotADirectoryError):
        if not volume.is_dir():
            raise
        return False


def _has_nonempty_file(directory: int) -> bool:
    """An empty file does not count, because Docker creates one as the mount point of each nested file mount."""
    with closing(os.fwalk(dir_fd=directory, onerror=_raise)) as walk:  # type: ignore[type-var]
        for count, (_, _, names, parent) in enumerate(walk):
            statuses = (os.lstat(name, dir_fd=parent) for name in names)
            if count >= DIRECTORIES_MAX or any(stat.S_ISREG(status.st_mode) and status.st_size for status in statuses):
                return True
    return False


def _raise(error: OSError) -> None:
    raise error


def _find_pushed_file(volume: Path, path: str) -> Entry | None:
    state = read_sync_state(volume)
    return next((entry for entry in state.index if entry.path == path and path not in state.generated), None)


def _has_content(file: Path, entry: Entry | None) -> bool:
    if entry is None or file.stat().st_size != entry.size_bytes or entry.size_bytes > COMPARED_BYTES_MAX:
        return False
    with file.open("rb") as content:
        return hashlib.sha256(content.read(COMPARED_BYTES_MAX)).hexdigest() == entry.sha256
