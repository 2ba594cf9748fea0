"""Make the files of an index, in a directory that no task can reach."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host.durable import sync_directory, sync_filesystem
from cloudless.core.artifacts.index import Entry, EntryKind, Index

ReadContent = Callable[[Entry], Iterable[bytes]]
"""Yields what a file of an index holds."""


def limit_mode(mode: int, *, is_directory: bool) -> int:
    """Return a mode as somebody else's file may have it here: no program runs as its owner or group."""
    return stat.S_IMODE(mode) if is_directory else mode & 0o777


def fit_index(index: Index) -> Index:
    """Return an index as this process can write it. One that is not root owns all, and has to get at it."""
    return tuple(map(_fit, index))


def _fit(entry: Entry) -> Entry:
    is_directory = entry.kind is EntryKind.DIRECTORY
    mode = 0o777 if entry.kind is EntryKind.LINK else limit_mode(entry.mode, is_directory=is_directory)
    if os.geteuid() == 0:
        return replace(entry, mode=mode)
    return replace(entry, mode=mode | (0o700 if is_directory else 0o600), user=os.geteuid(), group=os.getegid())


@contextmanager
def staging(beside: Path) -> Iterator[Path]:
    """Give a directory for what is being made. Its name begins with a dot, by which what a crash leaves is known."""
    place = Path(tempfile.mkdtemp(prefix=f".{beside.name}.", dir=beside.parent))
    try:
        yield place
    finally:
        shutil.rmtree(place, ignore_errors=True)


def lay_out(index: Index, read: ReadContent, directory: Path) -> None:
    """Make `directory` with all of an index, on disk, or nothing. Raises OSError."""
    with staging(directory) as place:
        top = place / "top"
        top.mkdir(mode=0o755)
        for entry in fit_index(index):
            make_entry(entry, read, top / entry.path)
        sync_filesystem(place)
        top.rename(directory)
        sync_directory(directory.parent)


def make_entry(entry: Entry, read: ReadContent, path: Path) -> None:
    """Make one file, link or empty directory with its owner and mode. Raises OSError."""
    if entry.kind is EntryKind.LINK:
        path.symlink_to(entry.target)
    elif entry.kind is EntryKind.DIRECTORY:
        path.mkdir(exist_ok=True)
    else:
        with path.open("xb") as file:
            file.writelines(read(entry))
    if os.geteuid() == 0:
        os.chown(path, entry.user, entry.group, follow_symlinks=False)
    if entry.kind is not EntryKind.LINK:
        path.chmod(entry.mode)
