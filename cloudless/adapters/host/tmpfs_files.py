"""Store sensitive files, such as task secrets, on an in-memory file system. This data must never be written to disk.

::

    /run/cloudless/KEY/process-secrets/TASK/NAME      owned by the task's user and unreadable for other users
    /run/cloudless/KEY/container-secrets/TASK/NAME    only root can traverse the path; mounted into the container
    /run/cloudless/KEY/network/                       the agent's latest service map
    /run/cloudless/KEY/fence/lease                    the lease of the volume fences
    /run/cloudless/KEY/container-ids/TASK             the ID of the task's container
    /run/cloudless/KEY/container-ids/TASK.gate        the container's start gate

KEY identifies the agent's data directory. It is derived from more than the path, because agents in different containers
use the same path. An agent that is not root uses /dev/shm instead of /run.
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
MEMORY_ROOTS = (Path("/run"), Path("/dev/shm"))
KINDS = ("process-secrets", "process-files", "container-secrets", "container-files")
_IN_MEMORY = frozenset({"tmpfs", "ramfs"})
_MOUNTS = Path("/proc/self/mounts")


def find_memory_dir(data_dir: Path, places: tuple[Path, ...] = MEMORY_ROOTS) -> Path | None:
    """Return the directory for an agent's in-memory files. The location depends on the agent's data directory. Return
    None if no in-memory location is writable.
    """
    key = _directory_key(data_dir)
    for location in places:
        shared = location / "cloudless"
        if shared.is_dir() and is_in_memory(shared) and os.access(shared, os.W_OK):
            return shared / key
        if location.is_dir() and is_in_memory(location) and os.access(location, os.W_OK):
            return (shared if os.geteuid() == 0 else location / f"cloudless-{os.geteuid()}") / key
    return None


def _directory_key(path: Path) -> str:
    """Return a unique identifier for a directory on this host. It is unique even across mount namespaces."""
    status = path.stat() if path.exists() else None
    identity = f"{path.resolve()}\0{status.st_dev} {status.st_ino}" if status is not None else str(path.resolve())
    return hashlib.sha256(identity.encode()).hexdigest()[:16]


def is_in_memory(path: Path) -> bool:
    """Return whether `path` is on an in-memory file system (tmpfs or ramfs)."""
    kinds = {}
    for line in _MOUNTS.read_text(encoding="utf-8", errors="surrogateescape").splitlines():
        _, target, kind, *_ = line.split(" ")
        kinds[Path(target)] = kind  # a later mount on the same path hides the earlier mount
    resolved = path.resolve()
    return next(
        (kinds[ancestor] in _IN_MEMORY for ancestor in (resolved, *resolved.parents) if ancestor in kinds), False
    )


def write_files(
    directory: Path,
    files: Mapping[str, bytes],
    user: int | None,
    group: int | None,
    mode: int,
    overrides: Mapping[str, Permissions] | None = None,
) -> None:
    """Replace the contents of `directory` with `files`. Raises OSError.

    The files get `user`, `group` and `mode`. A `user` or `group` of None means the user or group of this process. Users
    who can read the files can also list the directory. `overrides` sets different permissions for individual files by
    name, or for the directory itself under the key `DIRECTORY`.
    """
    overrides = overrides or {}
    create_parent_dirs(directory.parent)
    remove_files(directory)
    directory.mkdir(mode=0o700)
    for name, content in files.items():
        handle = os.open(directory / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        with os.fdopen(handle, "wb") as file:
            file.write(content)
            _set_permissions(handle, overrides.get(name, Permissions(mode, user, group)))
    _set_permissions(directory, overrides.get(DIRECTORY, Permissions(mode | (mode & 0o444) >> 2, user, group)))


def remove_files(directory: Path) -> None:
    """Remove a directory that `write_files` created, if it exists."""
    with suppress(OSError):
        directory.chmod(0o700)  # the directory may be read-only even for its owner
    shutil.rmtree(directory, ignore_errors=True)


def create_parent_dirs(directory: Path) -> None:
    """Create the parent directories under which each task's in-memory files are stored. Other users cannot list their
    contents.

    Raises PermissionError if another user created one of the directories, which is possible because /dev/shm is
    world-writable.
    """
    for path in reversed((directory, directory.parent, directory.parent.parent)):
        path.mkdir(mode=0o700, exist_ok=True)
        status = path.lstat()
        if not stat.S_ISDIR(status.st_mode) or status.st_uid not in (os.geteuid(), 0):
            raise PermissionError(1, f"{path} is owned by another user")
        if status.st_uid == os.geteuid():
            path.chmod(0o700 if path.name.startswith("container-") else 0o711)


def _set_permissions(target: int | Path, permissions: Permissions) -> None:
    mode, user, group = permissions
    os.chmod(target, mode)
    if os.geteuid() == 0 and (user is not None or group is not None):
        os.chown(target, -1 if user is None else user, -1 if group is None else group)
