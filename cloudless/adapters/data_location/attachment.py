"""Mount moved data at the data directory, and keep an agent from starting on anything else."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.data_location.programs import run_program
from cloudless.adapters.data_location.record import (
    MOVED_MARKER,
    RECORD_FILE,
    STORE,
    DataLocation,
    has_old_copy,
    has_store,
    load_host_record,
)
from cloudless.adapters.host.durable_files import sync_directory
from cloudless.adapters.host.mounts import MOUNTS, Mount, parse_mounts
from cloudless.errors import HostNotReady


def read_mounts() -> dict[str, Mount]:
    return parse_mounts(MOUNTS.read_text(encoding="latin-1"))


def attach_data(location: DataLocation) -> None:
    """Make the current data available at the data directory. This is idempotent. Raises HostNotReady."""
    data_dir = Path(location.data_dir)
    if location.disk and location.data_dir not in read_mounts():
        try:
            _set_old_copy_aside(location)
            require_disk(location)
            # Without its own peer group, the pool would also appear on the disk, where a shutdown unmounts it early.
            run_program("mount", "--bind", "--make-private", location.content_dir, data_dir)
            run_program("mount", "--make-shared", data_dir)
        except OSError as error:
            raise HostNotReady(
                f"cannot mount {location.content_dir} at the data directory {data_dir}: {error.strerror}",
                hint="check the disk and the kernel log (`dmesg`)",
            ) from error
    if has_store(location.disk, location.store_id) and not data_dir.samefile(location.content_dir):
        raise HostNotReady(
            f"the agent's data is in {location.content_dir}, but another directory is mounted at {data_dir}",
            hint=f"unmount {data_dir}, or reboot the host",
        )
    if os.path.exists(data_dir / MOVED_MARKER):
        raise HostNotReady(
            f"the directory {data_dir} does not contain the agent's current data, which has moved to another disk",
            hint=f"start the agent as root, with the data directory that {RECORD_FILE} names",
        )


def require_disk(location: DataLocation) -> None:
    if location.disk and not has_store(location.disk, location.store_id):
        raise HostNotReady(
            f"the agent's data is in {Path(location.disk, STORE)}, but that disk is not mounted, so no task can start",
            hint=f"mount the disk that contains {location.disk}; the agent's service then starts automatically",
        )


def find_start_obstacle(record_file: Path = RECORD_FILE) -> HostNotReady | None:
    """Return why the host's agent cannot start on its data, which the agent itself cannot report to the cluster."""
    try:
        location = load_host_record(record_file)
        if location.is_copying:
            return HostNotReady(
                f"the agent is copying its data to {location.target}",
                hint="wait for the copy; the tasks then start automatically",
            )
        if location.disk and location.data_dir not in read_mounts():
            require_disk(location)
    except HostNotReady as error:
        return error
    return None


def _set_old_copy_aside(location: DataLocation) -> None:
    """Complete a switch. Afterward, the old copy and the empty mount point both contain the marker."""
    data_dir, old_copy = Path(location.data_dir), Path(location.old_copy)
    if old_copy.parent == data_dir.parent and not old_copy.exists() and _has_data(data_dir):
        data_dir.rename(old_copy)
    data_dir.mkdir(mode=0o700, exist_ok=True)
    for directory in (data_dir, old_copy) if has_old_copy(location) else (data_dir,):
        with suppress(OSError):  # The old disk may be full, broken or absent.
            (directory / MOVED_MARKER).touch()
            sync_directory(directory)
    sync_directory(data_dir.parent)


def _has_data(directory: Path) -> bool:
    return directory.is_dir() and any(name != MOVED_MARKER for name in os.listdir(directory))
