"""Check that the agent's data can move to a directory, without changing anything."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.data_location.attachment import read_mounts
from cloudless.adapters.data_location.programs import query_program
from cloudless.adapters.data_location.record import STORE, STORE_ID, DataLocation, has_store
from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.host.mounts import Mount
from cloudless.core.unit_formatting import size
from cloudless.errors import Conflict

FILE_SYSTEMS = ("ext4", "xfs", "btrfs")
"""They store owners and extended attributes, and can allocate the pool file."""
POOL, POOL_FILE, POOL_ID = "pool", "pool.img", "pool.id"
HEADROOM_MAX_BYTES = 1 << 30


@dataclass(frozen=True, slots=True)
class MoveEstimate:
    size_bytes: int
    free_bytes: int


def check_move(location: DataLocation, target: Path, reserve_bytes: int) -> MoveEstimate:
    """`target` must be a resolved path. Raises Conflict or OSError."""
    _check_source(location)
    _check_directory(location, target)
    _check_file_system(location, target)
    return _check_space(location, target, reserve_bytes)


def find_mount(path: Path) -> Mount:
    mounts = read_mounts()
    return next(mounts[name] for name in map(str, (path, *path.parents)) if name in mounts)


def name_old_copy(location: DataLocation) -> Path:
    return location.content_dir if location.disk else Path(f"{location.data_dir}.old")


def _check_source(location: DataLocation) -> None:
    source = location.content_dir
    if location.old_copy:
        raise Conflict(
            f"the old copy of the previous move still exists in {location.old_copy}",
            hint="delete it first: repeat the command with --delete-old instead of --to",
        )
    if (source / POOL_ID).exists() and not (source / POOL_FILE).exists():
        raise Conflict(
            f"cannot move {source}, because a copy would lose the Btrfs subvolumes and snapshots of its pool",
            hint="move or extend the file system itself, with `btrfs replace` or `btrfs device add`",
        )
    if not location.disk and location.data_dir in read_mounts():
        raise Conflict(
            f"cannot move {source}, because it is a mount point",
            hint="enlarge that file system instead, or move the volumes to another node",
        )
    if not location.disk and os.path.lexists(old_copy := name_old_copy(location)):
        raise Conflict(f"cannot keep the old copy in {old_copy}, because that path exists", hint="rename or delete it")


def _check_directory(location: DataLocation, target: Path) -> None:
    if not target.is_dir():
        raise Conflict(f"the directory {target} does not exist", hint="mount the new disk there first")
    for source in (Path(location.data_dir), location.content_dir):
        if target.is_relative_to(source):
            raise Conflict(f"{target} is inside the data directory {source}", hint="mount the new disk elsewhere")
    store = target / STORE
    names = os.listdir(store) if store.exists() else []
    # An interrupted write of the ID leaves only its temporary file.
    is_in_use = store.is_symlink() or any(not name.startswith(f".{STORE_ID}.") for name in names)
    if is_in_use and not has_store(str(target), location.target_id):
        raise Conflict(f"the directory {store} is not empty", hint="rename or delete it, or select another directory")


def _check_file_system(location: DataLocation, target: Path) -> None:
    mount, system_dir = find_mount(target), Path(location.data_dir).parent
    occupied = {find_mount(location.content_dir).device}
    if target != system_dir:  # Otherwise, the data is meant to return to its first disk.
        occupied |= {find_mount(system_dir).device, find_mount(Path("/")).device}
    if mount.device in occupied:
        raise Conflict(
            f"no other disk is mounted at {target}: it belongs to the file system {mount.path}",
            hint="mount the new disk there first",
        )
    if mount.kind not in FILE_SYSTEMS:
        raise Conflict(f"the file system of {target} is {mount.kind}", hint="use a local disk with ext4, XFS or Btrfs")
    if os.statvfs(target).f_flag & (os.ST_RDONLY | os.ST_NOEXEC):
        raise Conflict(f"{mount.path} is mounted with `ro` or `noexec`", hint="mount it without these options")
    if target != system_dir and not _is_mounted_at_boot(mount.path):
        raise Conflict(
            f"{mount.path} would not be mounted after a reboot", hint="add it to /etc/fstab without `noauto`"
        )


def _is_mounted_at_boot(mount_point: str) -> bool:
    entry = query_program("findmnt", "--fstab", "--noheadings", "--output", "OPTIONS", "--mountpoint", mount_point)
    if entry.returncode == 0:
        return "noauto" not in entry.stdout.strip().split(",")
    unit = query_program("systemd-escape", "--path", "--suffix=mount", mount_point).stdout.strip()
    return query_program("systemctl", "is-enabled", "--", unit).stdout.strip() == "enabled"


def _check_space(location: DataLocation, target: Path, reserve_bytes: int) -> MoveEstimate:
    space, source = measure_space(target), location.content_dir
    size_bytes = _measure_tree(source)
    if (source / POOL_FILE).exists():
        status = (source / POOL_FILE).stat()
        size_bytes += max(0, status.st_size - status.st_blocks * 512)
    free_bytes = space.free_bytes + _measure_tree(target / STORE)  # A partial copy is deleted first.
    needed_bytes = size_bytes + reserve_bytes + min(HEADROOM_MAX_BYTES, space.total_bytes // 20)
    if free_bytes < needed_bytes:
        raise Conflict(
            f"{target} has {size(free_bytes)} free, but the data and the disk reserve need {size(needed_bytes)}",
            hint="use a larger disk",
        )
    return MoveEstimate(size_bytes, free_bytes)


def _measure_tree(top: Path) -> int:
    # The exit code is ignored, because running tasks delete files during the scan.
    output = query_program("du", "--summarize", "--block-size=1", f"--exclude={top / POOL}", top).stdout
    return int(output.split()[0]) if output else 0
