"""Request a move, carry it out after the next boot, and delete the old copy.

The source is not modified before the switch. A failed or interrupted move is abandoned, so that the tasks start again
without delay, and the next attempt never reuses its partial copy.

The new disk must be mounted at boot, with neither `ro` nor `noexec`. It must fit the data, the whole pool file, the
disk reserve and a margin. The copy preserves owners, hard links and extended attributes. A pool that is directly on
Btrfs is not moved, because a copy would lose its snapshots.

Volumes with a standby move to another node before the reboot and stay there, which can leave a gap in PostgreSQL's
archived log. If one with automatic failover cannot leave, the move is rejected, because it could fail over during the
copy. The node's identity is on the new disk, so only a coordinator on the same host can report that this disk is
missing.
"""

from __future__ import annotations

import errno
import fcntl
import secrets
import shutil
import struct
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.data_location import record
from cloudless.adapters.data_location.attachment import attach_data, read_mounts, require_disk
from cloudless.adapters.data_location.preflight import POOL_FILE, check_move, find_mount, name_old_copy
from cloudless.adapters.data_location.programs import run_program
from cloudless.adapters.data_location.record import MOVED_MARKER, STORE, STORE_DATA, STORE_ID, has_old_copy, has_store
from cloudless.adapters.host.durable_files import sync_filesystem, write_durably
from cloudless.adapters.host.tree_copy import find_difference
from cloudless.errors import CloudlessError, Conflict

IN_USE_FILE = Path("/run/cloudless-data-in-use")
"""While this file exists, tasks may be using the data, so a requested move waits for the next boot."""
MOUNT_WAIT_S = 90.0
"""systemd does not delay services for a disk with `nofail`."""
MOUNT_POLL_S = 2.0
_SET_FLAGS, _NO_COPY_ON_WRITE = 0x40086602, 0x00800000


class DataMover:
    """Manages the location of `data_dir`. A new disk must have `reserve_mb` free after the move."""

    def __init__(
        self, data_dir: Path, reserve_mb: int, record_file: Path = record.RECORD_FILE, in_use_file: Path = IN_USE_FILE
    ) -> None:
        self._reserve_bytes = reserve_mb << 20
        self._record_file = record_file
        self._due_file = record_file.with_name(record.DUE_FILE.name)
        self._in_use_file = in_use_file
        self._failure_file = in_use_file.with_name(record.FAILURE_FILE.name)
        self.location = record.load_record(data_dir, record_file, self._failure_file)

    def request(self, target: Path) -> None:
        """Move the data at the next boot, if `DUE_FILE` has been created by then. Raises Conflict or OSError."""
        self._require_no_copy()
        check_move(self.location, target, self._reserve_bytes)
        self._discard_partial_copy()
        self._due_file.unlink(missing_ok=True)
        self._in_use_file.touch()
        self._update(target=str(target), target_id=secrets.token_hex(16), phase=record.REQUESTED, error="")

    def prepare_start(self, mount_wait_s: float = MOUNT_WAIT_S) -> None:
        """Carry out a move that is due, and mount the data. Raises HostNotReady if the data is unavailable."""
        if self.location.is_copying:
            self._abandon("the copy was interrupted by a restart of the host or the agent")
        elif self.location.phase and not self._in_use_file.exists():
            try:
                self._move(mount_wait_s)
            except CloudlessError as error:
                self._abandon(error.message)
            except OSError as error:
                self._abandon(str(error.strerror or error))
            self._in_use_file.touch()  # This comes last, so that an agent that is killed earlier tries again.
        elif self.location.error and self._failure_file.exists():
            self._store_result()
        attach_data(self.location)

    def delete_old_copy(self) -> None:
        """Raises CloudlessError or OSError."""
        if not self.location.old_copy:
            return
        require_disk(self.location)
        attach_data(self.location)
        if has_old_copy(self.location):
            if old_disk := self.location.old_disk:
                _delete_store(Path(old_disk, STORE))
            else:
                _delete_tree(Path(self.location.old_copy))
        self._update(old_copy="", old_store_id="")

    def _move(self, mount_wait_s: float) -> None:
        if not self._due_file.exists():
            raise Conflict("the command was interrupted before it rebooted the host")
        self._due_file.unlink()
        self._update(phase=record.COPYING)
        target, source = Path(self.location.target), self.location.content_dir
        self._wait_for_disks(target, mount_wait_s)
        self._detach_source()
        _require_no_mounts(source)
        logger.info("copying the data directory to {}; tasks start when the copy is complete", target)
        copy = _create_store(target, self.location.target_id)
        _copy_tree(source, copy)
        self._update(phase=record.VERIFYING)
        if difference := find_difference(source, copy):
            raise OSError(errno.EIO, f"the copy of {source / difference} does not match the original")
        self._detach_source()  # Another program may have mounted it during the copy.
        self._update(
            disk=str(target),
            store_id=self.location.target_id,
            old_copy=str(name_old_copy(self.location)),
            old_store_id=self.location.store_id,
            target="",
            target_id="",
            phase="",
        )
        logger.info("moved the data directory to {}; the old copy is {}", target, self.location.old_copy)

    def _detach_source(self) -> None:
        if self.location.disk and self.location.data_dir in read_mounts():
            run_program("umount", self.location.data_dir)

    def _wait_for_disks(self, target: Path, timeout_s: float) -> None:
        deadline_s = time.monotonic() + timeout_s
        while True:
            try:
                require_disk(self.location)
                check_move(self.location, target, self._reserve_bytes)
                return
            except CloudlessError:
                if time.monotonic() >= deadline_s:
                    raise
            time.sleep(MOUNT_POLL_S)

    def _abandon(self, reason: str) -> None:
        # A switch whose directory sync has failed is still in effect, and its copy must not be deleted.
        self.location = record.load_record(Path(self.location.data_dir), self._record_file, self._failure_file)
        if self.location.phase:
            logger.error("the data directory was not moved to {}: {}", self.location.target, reason)
            self.location = replace(self.location, phase="", error=reason)
        self._store_result()
        with suppress(OSError):
            self._discard_partial_copy()

    def _store_result(self) -> None:
        """A full or broken disk must neither keep the tasks from starting nor hide that the move has ended."""
        try:
            record.save_record(self.location, self._record_file)
            self._failure_file.unlink(missing_ok=True)
        except OSError as error:
            logger.error("cannot write {}, so the agent's next start tries again: {}", self._record_file, error)
            with suppress(OSError):
                record.save_record(self.location, self._failure_file)

    def _discard_partial_copy(self) -> None:
        if (self.location.content_dir / MOVED_MARKER).exists():  # The disk has lost a switch, so the copy is in use.
            return
        if has_store(self.location.target, self.location.target_id):
            _delete_store(Path(self.location.target, STORE))

    def _require_no_copy(self) -> None:
        if self.location.is_copying:
            raise Conflict(
                f"the agent is copying its data to {self.location.target}",
                hint="wait for the copy, or abandon it with `systemctl restart cloudless-agent`",
            )

    def _update(self, **changes: str) -> None:
        location = replace(self.location, **changes)
        record.save_record(location, self._record_file)
        self.location = location


def _create_store(target: Path, store_id: str) -> Path:
    store = target / STORE
    store.mkdir(mode=0o700, exist_ok=True)
    store.chmod(0o700)
    write_durably(store / STORE_ID, store_id)
    (store / STORE_DATA).mkdir()
    return store / STORE_DATA


def _delete_store(store: Path) -> None:
    if (store / STORE_DATA).exists():  # The ID is deleted last, so that an interrupted deletion can continue.
        _delete_tree(store / STORE_DATA)
    _delete_tree(store)


def _delete_tree(top: Path) -> None:
    _require_no_mounts(top)
    shutil.rmtree(top)
    sync_filesystem(top.parent)


def _copy_tree(source: Path, copy: Path) -> None:
    has_pool_file = (source / POOL_FILE).exists()
    if has_pool_file and find_mount(copy).kind == "btrfs":  # With copy-on-write, allocation would reserve no space.
        with (copy / POOL_FILE).open("xb") as file:
            fcntl.ioctl(file, _SET_FLAGS, struct.pack("l", _NO_COPY_ON_WRITE))
    # `--archive` alone ignores a failure to copy extended attributes.
    run_program("cp", "--archive", "--preserve=xattr", "--reflink=never", "--no-target-directory", source, copy)
    if has_pool_file:
        run_program("fallocate", "--length", str((copy / POOL_FILE).stat().st_size), copy / POOL_FILE)
    sync_filesystem(copy)


def _require_no_mounts(directory: Path) -> None:
    for path in read_mounts():
        if Path(path).is_relative_to(directory):
            raise Conflict(f"another file system is mounted at {path}", hint="unmount it first")
