"""Persistent volumes of processes: directories that are there already or are made, held by one task's supervisor.

The lock on a directory is taken before the supervisor is spawned and inherited by it, so it is held for as long as the
attempt may run, whoever remembers that.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cloudless.core.model import Volume
from cloudless.errors import Permanent, Temporary
from cloudless.ports import StartRequest

MODE = 0o700
LET_GO_S = 1.0


@contextmanager
def held_volumes(request: StartRequest, user: int | None, group: int | None) -> Iterator[tuple[int, ...]]:
    """Give the locks on the task's persistent volumes, each made if need be and given to its user.

    Raises Temporary while another task may still run with one of them.
    """
    with ExitStack() as stack:
        locks = []
        for volume in request.spec.volumes:
            path = request.volumes.get(volume.name)
            if path is None:
                continue
            path.mkdir(mode=MODE, exist_ok=True)
            handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, handle)
            if not _lock(handle, fcntl.LOCK_SH if volume.shared or volume.claim else fcntl.LOCK_EX):
                raise Temporary(f"volume {volume.name} is still in use by another task on this node")
            owner = os.fstat(handle).st_uid
            if user is not None and owner != user and (not volume.claim or _is_new(volume, path, owner)):
                give_all(path, user, group)
            locks.append(handle)
        for lock, name in {lock: name for name, lock in request.locks.items()}.items():
            handle = os.open(request.volumes[name].with_name(f"lock.{lock}"), os.O_CREAT | os.O_CLOEXEC, 0o600)
            stack.callback(os.close, handle)
            if not _lock(handle, fcntl.LOCK_EX):
                raise Temporary(f"volume {name} is still in use by another task of this slot")
            locks.append(handle)
        yield tuple(locks)


def _is_new(volume: Volume, path: Path, owner: int) -> bool:
    """Return whether a claim is for this task to take: the files of other workloads keep their owners."""
    return not volume.read_only and owner == os.geteuid() and not any(files for _, _, files in os.walk(path))


def _lock(handle: int, mode: int) -> bool:
    """Lock a directory; a supervisor that has said how its command ended is about to let go of it."""
    deadline_s = time.monotonic() + LET_GO_S
    while True:
        try:
            fcntl.flock(handle, mode | fcntl.LOCK_NB)
            return True
        except BlockingIOError:
            if time.monotonic() > deadline_s:
                return False
        time.sleep(0.01)


def find_owner(request: StartRequest, numbers: range) -> int | None:
    """Return which of the users that tasks are given has the persistent volumes already, None if none has."""
    for path in request.volumes.values():
        if path.is_dir() and (owner := path.stat().st_uid) in numbers:
            return owner
    return None


def give_all(path: Path, user: int, group: int | None) -> None:
    """Give a directory with all that is in it to a user, the top last: a crash on the way is found by that."""
    owner = user, -1 if group is None else group
    try:
        for above, directories, files in os.walk(path, topdown=False):
            for name in (*directories, *files):
                os.chown(os.path.join(above, name), *owner, follow_symlinks=False)
        os.chown(path, *owner)
    except PermissionError as error:
        raise Permanent(
            f"cannot give a volume to user {user}: {error.strerror}",
            hint="only an agent that is root can run tasks as others",
        ) from error
