"""Create and lock the persistent volume directories of process tasks.

A directory is locked before the shim is spawned, and the shim inherits the lock. The lock is therefore held for as long
as the attempt may run, independently of the agent's state.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from cloudless.core.model import Volume
from cloudless.errors import PermanentError, TemporaryError
from cloudless.ports import StartRequest

MODE = 0o700
LOCK_TIMEOUT_S = 1.0


@contextmanager
def lock_volumes(
    request: StartRequest, user: int | None, group: int | None, rejected_owners: Collection[int] = ()
) -> Iterator[tuple[int, ...]]:
    """Lock the task's persistent volumes and yield the file descriptors of the locks.

    Each volume is created if necessary and assigned to the task's user. In a claim that belongs to one of
    `rejected_owners`, that owner's files are transferred to the user. Raises TemporaryError if another task may still
    be using one of the volumes.
    """
    with ExitStack() as stack:
        locks = []
        for volume in request.spec.volumes:
            path = request.volumes.get(volume.name)
            if path is None:
                continue
            path = path.resolve()  # a protected volume is a symlink into the pool
            path.mkdir(mode=MODE, exist_ok=True)
            handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, handle)
            if not _lock(handle, fcntl.LOCK_SH if volume.shared or volume.claim else fcntl.LOCK_EX):
                raise TemporaryError(f"volume {volume.name} is still in use by another task on this node")
            owner = os.fstat(handle).st_uid
            if user is not None and owner != user and (not volume.claim or _is_new(volume, path, owner)):
                chown_tree(path, user, group)
            elif user is not None and owner != user and owner in rejected_owners:
                chown_tree(path, user, group, only_from=owner)
            locks.append(handle)
        for lock, name in {lock: name for name, lock in request.locks.items()}.items():
            handle = os.open(request.volumes[name].with_name(f"lock.{lock}"), os.O_CREAT | os.O_CLOEXEC, 0o600)
            stack.callback(os.close, handle)
            if not _lock(handle, fcntl.LOCK_EX):
                raise TemporaryError(f"volume {name} is still in use by another task of the same replica")
            locks.append(handle)
        yield tuple(locks)


def _is_new(volume: Volume, path: Path, owner: int) -> bool:
    """Return whether a volume is new and empty. The task's user may become the owner of such a volume.

    The files of other workloads keep their owners.
    """
    return not volume.read_only and owner == os.geteuid() and not any(files for _, _, files in os.walk(path))


def _lock(handle: int, mode: int) -> bool:
    """Try to lock a file or directory, and return whether that succeeded.

    Retry briefly, because a shim that has reported its command's exit is about to release the lock.
    """
    deadline_s = time.monotonic() + LOCK_TIMEOUT_S
    while True:
        try:
            fcntl.flock(handle, mode | fcntl.LOCK_NB)
            return True
        except BlockingIOError:
            if time.monotonic() > deadline_s:
                return False
        time.sleep(0.01)


def chown_tree(path: Path, user: int, group: int | None, only_from: int | None = None) -> None:
    """Recursively change the owner of a directory. If `only_from` is set, only the files of that user are changed.

    The top directory is changed last, so that an interrupted call is repeated. The walk uses directory descriptors:
    another task that mounts the volume could replace a directory with a symlink in the meantime.
    """
    owner = user, -1 if group is None else group
    try:
        for _, directories, files, parent in os.fwalk(path, topdown=False):
            for name in (*directories, *files):
                with suppress(FileNotFoundError):
                    if only_from is None or os.lstat(name, dir_fd=parent).st_uid == only_from:
                        os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)
        os.chown(path, *owner)
    except PermissionError as error:
        raise PermanentError(
            f"cannot change the owner of a volume to user {user}: {error.strerror}",
            hint="run the agent as root to run tasks as other users",
        ) from error
