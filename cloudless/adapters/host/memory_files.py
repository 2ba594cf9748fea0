"""Files that are in memory only, for what must not get onto a disk, such as the secrets of running tasks.

::

    /run/cloudless/KEY/process-secrets/TASK/NAME      owner: the task's user; nobody else reads it
    /run/cloudless/KEY/container-secrets/TASK/NAME    only root gets so far; the container sees the rest
    /run/cloudless/KEY/network/                       the agent's newest service map

KEY stands for the agent's data directory, and not for its path alone: agents in containers have that in common. An
agent that is not root has its directory in /dev/shm.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from cloudless.core.tasks.file_permissions import Permissions

DIRECTORY = "."
PLACES = (Path("/run"), Path("/dev/shm"))
KINDS = ("process-secrets", "process-files", "container-secrets", "container-files")
_IN_MEMORY = frozenset({"tmpfs", "ramfs"})
_MOUNTS = Path("/proc/self/mounts")


def find_memory_dir(data_dir: Path, places: tuple[Path, ...] = PLACES) -> Path | None:
    """Return the directory in memory that belongs to a data directory, None if this process may write to none."""
    key = _name_directory(data_dir)
    for place in places:
        shared = place / "cloudless"
        if shared.is_dir() and is_in_memory(shared) and os.access(shared, os.W_OK):
            return shared / key
        if place.is_dir() and is_in_memory(place) and os.access(place, os.W_OK):
            return (shared if os.geteuid() == 0 else place / f"cloudless-{os.geteuid()}") / key
    return None


def _name_directory(path: Path) -> str:
    """Return a name that no other directory of this host has, whatever is mounted where."""
    found = path.stat() if path.exists() else None
    place = f"{path.resolve()}\0{found.st_dev} {found.st_ino}" if found is not None else str(path.resolve())
    return hashlib.sha256(place.encode()).hexdigest()[:16]


def is_in_memory(path: Path) -> bool:
    """Return whether the file system of `path` is one without a disk."""
    kinds = {}
    for line in _MOUNTS.read_text(encoding="utf-8", errors="surrogateescape").splitlines():
        _, target, kind, *_ = line.split(" ")
        kinds[Path(target)] = kind  # of two on one place the later one counts
    resolved = path.resolve()
    return next((kinds[above] in _IN_MEMORY for above in (resolved, *resolved.parents) if above in kinds), False)


def write_files(
    directory: Path,
    files: Mapping[str, bytes],
    user: int | None,
    group: int | None,
    mode: int,
    overrides: Mapping[str, Permissions] | None = None,
) -> None:
    """Replace the contents of `directory` with `files`. Raises OSError.

    The files get `user`, `group` (None: this process's) and `mode`, and their readers can list the directory.
    `overrides` has other permissions for single files, by name, and for the `DIRECTORY`.
    """
    overrides = overrides or {}
    make_way(directory.parent)
    remove_files(directory)
    directory.mkdir(mode=0o700)
    for name, content in files.items():
        handle = os.open(directory / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        with os.fdopen(handle, "wb") as file:
            file.write(content)
            _set_permissions(handle, overrides.get(name, Permissions(mode, user, group)))
    _set_permissions(directory, overrides.get(DIRECTORY, Permissions(mode | (mode & 0o444) >> 2, user, group)))


def remove_files(directory: Path) -> None:
    """Remove a directory of `write_files`, if it is there."""
    with suppress(OSError):
        directory.chmod(0o700)  # not even its owner may write to it
    shutil.rmtree(directory, ignore_errors=True)


def make_way(directory: Path) -> None:
    """Make the directories above the tasks' own, through which others pass and which they cannot list.

    Raises PermissionError for one that somebody else has made: /dev/shm is open to all.
    """
    for path in reversed((directory, directory.parent, directory.parent.parent)):
        path.mkdir(mode=0o700, exist_ok=True)
        found = path.lstat()
        if not stat.S_ISDIR(found.st_mode) or found.st_uid not in (os.geteuid(), 0):
            raise PermissionError(1, f"{path} belongs to somebody else")
        if found.st_uid == os.geteuid():
            path.chmod(0o700 if path.name.startswith("container-") else 0o711)


def _set_permissions(target: int | Path, permissions: Permissions) -> None:
    mode, user, group = permissions
    os.chmod(target, mode)
    if os.geteuid() == 0 and (user is not None or group is not None):
        os.chown(target, -1 if user is None else user, -1 if group is None else group)
