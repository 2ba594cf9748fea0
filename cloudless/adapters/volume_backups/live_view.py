"""Let a program that opens files by path, such as restic, safely read a volume that untrusted tasks are changing.

A task could replace a directory with a symlink to the node's files after the program has listed it. The view is a
read-only bind mount on which the kernel follows no symlink. It exists only in a private mount namespace, so it
disappears with the agent, and deleting the staging directory can never delete the volume's files.
"""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cloudless.adapters.host.mounts import parse_mounts
from cloudless.adapters.volume_backups.mount_calls import MountFlag, mount, unshare_mounts
from cloudless.errors import BackupError

_RESTRICTIONS = MountFlag.READ_ONLY | MountFlag.NO_SUID | MountFlag.NO_DEVICES | MountFlag.NO_SYMLINKS
_ST_NOSYMFOLLOW = 0x2000
_HINT = "a live copy needs Linux 5.10 or newer, and an agent that runs as root on the host"


def open_view(source: Path, mount_point: Path, resources: ExitStack) -> Path:
    """Return a path to the view, which child processes can use until `resources` is closed. This function blocks."""
    mount_point.mkdir()
    try:
        with ThreadPoolExecutor(1) as thread:  # the thread stays in the namespace, and must not be reused
            parent_fd = thread.submit(_mount_view, source, mount_point.resolve(), resources).result()
    except OSError as error:
        raise BackupError(f"cannot mount the volume for a live copy: {error}", hint=_HINT) from error
    return Path("/proc/self").resolve() / f"fd/{parent_fd}" / mount_point.name


def _mount_view(source: Path, mount_point: Path, resources: ExitStack) -> int:
    unshare_mounts()
    mount("", "/", "", MountFlag.RECURSIVE | MountFlag.SLAVE)  # disks that the host unmounts are still released
    resources.callback(os.close, os.open("/proc/thread-self/ns/mnt", os.O_RDONLY))
    mount(str(source), mount_point, "", MountFlag.RECURSIVE | MountFlag.BIND)
    mount("", mount_point, "", MountFlag.RECURSIVE | MountFlag.PRIVATE)
    mounts = map(Path, parse_mounts(Path("/proc/thread-self/mountinfo").read_text(encoding="latin-1")))
    for path in (mount_point, *sorted(nested for nested in mounts if mount_point in nested.parents)):
        mount("", path, "", MountFlag.REMOUNT | MountFlag.BIND | _RESTRICTIONS)
        if not os.statvfs(path).f_flag & _ST_NOSYMFOLLOW:
            raise OSError("the kernel ignores the mount option nosymfollow")
    parent_fd = os.open(mount_point.parent, os.O_PATH)
    resources.callback(os.close, parent_fd)
    return parent_fd
