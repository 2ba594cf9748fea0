"""Format, mount and grow a Btrfs file system in a file. The methods block and raise OSError.

The file is always fully allocated, because a write to a hole fails on a full disk and can damage the file system.
"""

from __future__ import annotations

import errno
import mmap
import os
import struct
import subprocess
from contextlib import suppress
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import call_ioctl
from cloudless.adapters.btrfs.support import find_program
from cloudless.adapters.host.durable_files import sync_directory

COMMAND_TIMEOUT_S = 120.0
_NODE_SIZE_OPTION = f"--nodesize={mmap.PAGESIZE}"
"""Each fsync writes several tree nodes twice, so databases commit faster with the smallest possible nodes."""
_DEV_INFO, _DEV_INFO_ARGUMENTS = 0xD000941E, struct.Struct("Q16xQQ4056x")


class PoolFile:
    """The file at `path`, which is mounted at `mount_point`. The mount outlives the process."""

    def __init__(self, path: Path, mount_point: Path) -> None:
        self.path = path
        self._mount_point = mount_point

    def create(self, size_bytes: int) -> None:
        """Create the file. Only a temporary file is ever formatted, and it never replaces an existing pool file."""
        temporary = self.path.with_suffix(".new")
        temporary.unlink(missing_ok=True)
        try:
            temporary.touch(mode=0o600, exist_ok=False)
            _allocate(temporary, size_bytes)
            _run("mkfs.btrfs", "--quiet", "--nodiscard", "--label", "cloudless-pool", _NODE_SIZE_OPTION, temporary)
            _allocate(temporary, size_bytes)
            os.link(temporary, self.path)
        finally:
            temporary.unlink(missing_ok=True)
        sync_directory(self.path.parent)

    def mount(self) -> None:
        """Mount the file unless the mount point is in use. `mount` reuses a loop device that the file still has."""
        self._mount_point.mkdir(mode=0o700, exist_ok=True)
        if not self._mount_point.is_mount():
            # With `nodev`, a stream from another node cannot write to a disk through a device file.
            _run("mount", "-t", "btrfs", "-o", "loop,noatime,nodev,nodiscard", self.path, self._mount_point)
        device = self._get_device()
        with suppress(OSError):  # direct I/O only avoids double caching, and some file systems do not support it
            _run("losetup", "--direct-io=on", device)
        try:
            # `fstrim` ignores the mount option, and would punch holes into the file.
            Path("/sys/block", device.name, "queue/discard_max_bytes").write_text("0")
        except OSError as error:
            logger.warning("cannot disable discard on {}, so do not run fstrim on the volume pool: {}", device, error)

    def unmount(self) -> None:
        if self.path.exists() and self._mount_point.is_mount():
            _run("umount", self._mount_point)

    def grow(self, size_bytes: int) -> None:
        """Enlarge the mounted file system to at least `size_bytes`. A repeated call completes an interrupted call."""
        _allocate(self.path, size_bytes)
        _run("losetup", "--set-capacity", self._get_device())
        _run("btrfs", "filesystem", "resize", "max", self._mount_point)

    def fill_holes(self, bytes_max: int) -> None:
        """Allocate the holes that a sparse copy or `fstrim` has left, unless that takes more than `bytes_max`."""
        status = self.path.stat()
        if 0 < status.st_size - status.st_blocks * 512 <= bytes_max:
            _allocate(self.path, status.st_size)

    def measure_unassigned(self) -> int:
        """Return the number of bytes that Btrfs has assigned neither to data nor to metadata."""
        result = call_ioctl(self._mount_point, _DEV_INFO, _DEV_INFO_ARGUMENTS.pack(1, 0, 0))
        _, assigned_bytes, total_bytes = _DEV_INFO_ARGUMENTS.unpack(result)
        return int(total_bytes - assigned_bytes)

    def _get_device(self) -> Path:
        devices = _run("losetup", "--noheadings", "--output", "NAME", "--associated", self.path).split()
        if not devices:
            raise OSError(errno.EBUSY, "another file system is mounted in its place")
        return Path(devices[0])


def _allocate(path: Path, size_bytes: int) -> None:
    # `os.posix_fallocate` falls back to writing zeros, which would race with the writes of the mounted file system.
    _run("fallocate", "--length", str(size_bytes), path)
    with path.open("rb") as file:
        os.fsync(file.fileno())


def _run(program: str, *arguments: str | Path) -> str:
    try:
        result = subprocess.run(
            [find_program(program) or program, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise OSError(errno.ETIMEDOUT, f"{program} did not finish within {COMMAND_TIMEOUT_S:g} s") from error
    except FileNotFoundError as error:
        raise OSError(errno.ENOENT, f"the program {program} is not installed") from error
    if result.returncode:
        reason = result.stderr.strip().partition("\n")[0].rstrip(".")
        raise OSError(errno.EIO, reason or f"{program} exited with code {result.returncode}")
    return result.stdout
