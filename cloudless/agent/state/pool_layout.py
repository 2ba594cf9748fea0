"""The paths of the node's Btrfs pool, and the symlinks through which its volumes are reached.

::

    <data>/pool.img                    the pool file, unless the data directory is on Btrfs
    <data>/pool.id                     the ID of the pool; once this file exists, no pool is created again
    <data>/pool/id                     the same ID, which proves that the right pool is mounted
    <data>/pool/volumes/<id>/          the subvolume of a volume, which also holds the volume's temporary directories
    <data>/pool/volumes/<id>/volume/   the volume's directory; `<data>/volumes/<id>` is a symlink to it
    <data>/pool/staging/               temporary subvolumes, which are deleted when the agent starts
    <data>/pool/snapshots/             the snapshots for standbys and for undo

Without the pool, a symlink dangles and its target has no parent, so nothing can create an empty volume by accident. The
functions block and raise OSError.
"""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

from cloudless.adapters.btrfs.subvolumes import delete_subvolume
from cloudless.adapters.host.durable_files import sync_directory, sync_filesystem

POOL, POOL_FILE, POOL_ID = "pool", "pool.img", "pool.id"
SUBVOLUMES, POOL_STAGING, SNAPSHOTS = "pool/volumes", "pool/staging", "pool/snapshots"
POOL_PROBE = "pool.probe"
POOL_SCRUB = "pool.scrub"
"""A file without meaningful content, which tests the disk. It is in the pool unless there is a pool file."""
CONTENT = "volume"


def has_pool(data_dir: Path) -> bool:
    return any(os.path.lexists(data_dir / name) for name in (POOL_ID, POOL_FILE))


def is_pooled(path: Path) -> bool:
    """Return whether the path of a volume is a symlink into the pool. The pool does not have to be mounted."""
    return os.path.islink(path) and os.readlink(path).endswith(f"/{SUBVOLUMES}/{path.name}/{CONTENT}")


def link_subvolume(data_dir: Path, volume_id: str, link: Path) -> None:
    """Create the symlink to a volume's directory. It is relative, so that the data directory can be moved."""
    sync_filesystem(data_dir / POOL)  # the symlink must not reach the disk before its target
    link.symlink_to(Path(os.path.relpath(data_dir.resolve(), link.parent.resolve()), SUBVOLUMES, volume_id, CONTENT))
    sync_directory(link.parent)


def remove_volume_directory(path: Path) -> None:
    """Remove a volume's directory, or its subvolume and symlink, if the volume exists."""
    if is_pooled(path):
        subvolume = path.resolve().parent
        if not subvolume.parent.is_dir():
            raise OSError(errno.ENODEV, "the volume pool is not mounted")
        delete_subvolume(subvolume)
        sync_filesystem(subvolume.parent)
        path.unlink()
    elif path.is_dir():
        shutil.rmtree(path)
    else:
        return
    sync_directory(path.parent)
