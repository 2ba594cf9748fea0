"""Measure the local paths that a deployment copies to the cluster."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress

from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.local_databases import list_database_paths
from cloudless.core.text.quantities import format_size

LISTED_MAX = 5


def measure_folders(folders: Iterable[Folder]) -> dict[Folder, int]:
    """Return the size in bytes of each local path that exists. Files that cannot be listed are not counted."""
    return {folder: _measure(folder) for folder in folders if not folder.missing and not folder.is_database}


def format_folders(sizes: Mapping[Folder, int]) -> str:
    """List the largest paths with their sizes."""
    largest = sorted(sizes, key=lambda folder: (-sizes[folder], folder.path))
    listed = ", ".join(f"{folder.path} ({format_size(sizes[folder])})" for folder in largest[:LISTED_MAX])
    rest = largest[LISTED_MAX:]
    return f"{listed} and {len(rest)} more ({format_size(sum(map(sizes.__getitem__, rest)))})" if rest else listed


def list_pushed_files(folder: Folder, on_error: Callable[[OSError], None] | None = None) -> Iterator[str]:
    """Yield the files of a directory, except for the local databases that are not pushed."""
    excluded = {os.path.join(folder.path, path) for path in list_database_paths(folder.databases)}
    for top, directories, names in os.walk(folder.path, onerror=on_error):
        directories[:] = [name for name in directories if os.path.join(top, name) not in excluded]
        yield from (path for name in names if (path := os.path.join(top, name)) not in excluded)


def _measure(folder: Folder) -> int:
    size_bytes = 0
    for path in [os.path.realpath(folder.path)] if folder.is_file else list_pushed_files(folder):
        with suppress(OSError):
            size_bytes += os.lstat(path).st_size
    return size_bytes
