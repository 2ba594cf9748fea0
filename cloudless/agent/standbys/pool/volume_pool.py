"""Create, mount, verify and grow the node's Btrfs pool (see `state.pool_layout`).

A node creates its pool only once. A pool that is missing or damaged later is an error, and is never replaced.
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from loguru import logger

from cloudless.adapters.btrfs.free_space import measure_btrfs_space
from cloudless.adapters.btrfs.pool_file import PoolFile
from cloudless.adapters.btrfs.subvolumes import delete_subvolume
from cloudless.adapters.btrfs.support import check_pool_support, is_on_btrfs
from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.host.durable_files import sync_filesystem, write_durably
from cloudless.agent.standbys.pool.pool_space import GROWTH_UNIT_BYTES, PoolSpace
from cloudless.agent.state.pool_layout import (
    POOL,
    POOL_FILE,
    POOL_ID,
    POOL_PROBE,
    POOL_STAGING,
    SNAPSHOTS,
    SUBVOLUMES,
    has_pool,
)
from cloudless.agent.state.write_probe import write_test_block
from cloudless.core.unit_formatting import size
from cloudless.errors import Conflict, ExecutorUnavailable, InsufficientDiskSpace

T = TypeVar("T")
_SPACE_HINT = "free up space on the node's disk or enlarge it"


class VolumePool:
    """The pool in `data_dir`. It leaves `reserve_mb` of the disk free. The methods raise CloudlessError."""

    def __init__(self, data_dir: Path, reserve_mb: int, on_created: Callable[[], None] = lambda: None) -> None:
        self.data_dir = data_dir.absolute()
        self.path = self.data_dir / POOL
        self.subvolumes_dir = self.data_dir / SUBVOLUMES
        self.staging_dir = self.data_dir / POOL_STAGING
        self.snapshots_dir = self.data_dir / SNAPSHOTS
        self.exists = has_pool(data_dir)
        self._file = PoolFile(self.data_dir / POOL_FILE, self.path)
        self._reserve_bytes = reserve_mb << 20
        self._on_created = on_created
        self._is_open = False
        self._growth_error = ""
        self._mount_lock = threading.Lock()  # a thread keeps running after its caller has been canceled
        # Heavy writes can block all shared threads in syncs, exactly when the pool must grow.
        self._growth_thread = ThreadPoolExecutor(1, "pool-growth")

    @property
    def is_native(self) -> bool:
        """Whether the pool is a directory on the node's own Btrfs file system."""
        return not self._file.path.exists()

    @property
    def reserve_bytes(self) -> int:
        """The space that the node reserves on the pool's file system."""
        return self._reserve_bytes if self.is_native else 0

    async def ensure(self) -> None:
        """Like `require`, but first create the pool if this node has never had one."""
        if not self.exists:
            await self._call(self._create)
            self.exists = True
            self._on_created()
        await self.require()

    async def require(self) -> None:
        """Mount the pool if necessary, and verify that it is the node's own pool and is writable."""
        await self._call(self._open)

    async def ensure_capacity(self, size_bytes: int = 0) -> None:
        """Grow the pool so that `size_bytes` fit in addition to the tasks' headroom. Raises InsufficientDiskSpace."""
        if (await self.grow(size_bytes)).available_bytes < size_bytes:
            problem = f"has no space for {size(size_bytes)} of data" if size_bytes else "is almost full"
            reason = self._growth_error or "the disk has too little free space"
            raise InsufficientDiskSpace(f"the volume pool {problem} and cannot grow: {reason}", hint=_SPACE_HINT)

    async def is_low_on_space(self) -> bool:
        """Return whether only the tasks' headroom is left, even after an attempt to grow the pool."""
        return (await self.grow()).available_bytes < 0

    async def grow(self, needed_bytes: int = 0) -> PoolSpace:
        """Grow the pool file if that is necessary and possible, and return the resulting space."""
        return await self._call(lambda: self._grow(needed_bytes), self._growth_thread)

    async def _call(self, operation: Callable[[], T], thread: ThreadPoolExecutor | None = None) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(thread, operation)
        except OSError as error:
            raise ExecutorUnavailable(
                f"the volume pool {self.path} is unavailable: {error.strerror or error}",
                hint="check the disk and the kernel log (`dmesg`) on the node",
            ) from error

    # --- blocking operations, which run outside the event loop ---

    def write_test_block(self) -> None:
        """Overwrite one block on the pool's disk. A write outside the pool file avoids a Btrfs transaction."""
        directory = self.path if self.is_native else self.data_dir
        write_test_block(directory / POOL_PROBE)
        self._require_writable()

    def _create(self) -> None:
        with self._mount_lock:
            if has_pool(self.data_dir):
                return
            if reason := check_pool_support(self.data_dir):
                raise Conflict(
                    f"the node cannot store volumes with standbys: {reason}", hint="use volume backups instead"
                )
            if is_on_btrfs(self.path):
                self._initialize()
            elif size_bytes := self._measure().plan_initial_size():
                self._file.create(size_bytes)
            else:
                raise InsufficientDiskSpace("the disk has too little free space for a volume pool", hint=_SPACE_HINT)
            logger.info("created the volume pool {}", self.path)

    def _open(self) -> None:
        with self._mount_lock:
            if not self.is_native and not (self._is_open and self.path.is_mount()):
                self._file.mount()
                if not (self.data_dir / POOL_ID).exists():
                    self._initialize()
            self._verify()
            if not self._is_open:
                for leftover in self.staging_dir.iterdir():
                    with suppress(OSError):
                        delete_subvolume(leftover)
                self._is_open = True

    def _initialize(self) -> None:
        for directory in (self.path, self.subvolumes_dir, self.staging_dir, self.snapshots_dir):
            directory.mkdir(exist_ok=True)
            directory.chmod(0o700)
        if not (self.path / "id").exists():
            write_durably(self.path / "id", secrets.token_hex(16))
        sync_filesystem(self.path)
        write_durably(self.data_dir / POOL_ID, (self.path / "id").read_bytes())

    def _verify(self) -> None:
        marker = self.path / "id"
        if not marker.exists() and not self.path.is_mount():
            raise OSError(errno.ENOENT, f"the pool is not mounted, and the file {POOL_FILE} does not exist")
        if not marker.exists() or marker.read_bytes() != (self.data_dir / POOL_ID).read_bytes():
            raise OSError(errno.EBUSY, "another file system is mounted in its place")
        self._require_writable()

    def _require_writable(self) -> None:
        if os.statvfs(self.path).f_flag & os.ST_RDONLY:
            raise OSError(errno.EROFS, "its file system has become read-only")

    def _measure(self) -> PoolSpace:
        if self.is_native:
            return PoolSpace(measure_btrfs_space(self.path), self._reserve_bytes)
        disk, file = measure_space(self._file.path), measure_btrfs_space(self.path)
        return PoolSpace(disk, self._reserve_bytes, file, self._file.measure_unassigned())

    def _grow(self, needed_bytes: int) -> PoolSpace:
        self._open()
        space = self._measure()
        if space.file is None:
            return space
        try:
            self._file.fill_holes(space.growable_bytes)
            planned_bytes = space.file.total_bytes + space.plan_growth(needed_bytes)
            # After a crash during growth, the file is larger than its file system, and may have filled the disk.
            size_bytes = max(planned_bytes, self._file.path.stat().st_size)
            if size_bytes >= space.file.total_bytes + GROWTH_UNIT_BYTES:
                self._file.grow(size_bytes)
                logger.info("enlarged the volume pool to {}", size(size_bytes))
                space = self._measure()
            self._growth_error = ""
        except OSError as error:
            if not self._growth_error:
                logger.warning("cannot enlarge the volume pool: {}", error)
            self._growth_error = str(error.strerror or error)
        return space
