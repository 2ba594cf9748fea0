"""Keep the fence's lease in memory for the next agent process.

The lease is renewed every two seconds and is valid only until the next boot, so a write to the disk would only wear it.
"""

from __future__ import annotations

import math
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.adapters.host.tmpfs_files import create_parent_dirs, find_memory_dir
from cloudless.core.tasks.disconnect_timeout import LastContact

_HOST_DIRECTORY = Path("/run/cloudless")


class FenceLeaseFile:
    """A file in `memory_dir`. The methods never block on a disk."""

    def __init__(self, memory_dir: Path) -> None:
        self._path = memory_dir / "fence" / "lease"

    def read(self) -> LastContact:
        """A missing or invalid file means that there is no lease."""
        with suppress(OSError, ValueError):
            renewed_text, boot_id = self._path.read_text(encoding="ascii").split()
            if math.isfinite(renewed_s := float(renewed_text)):
                return LastContact(renewed_s, boot_id)
        return LastContact()

    def write(self, lease: LastContact) -> None:
        """Replace the file atomically. Raises OSError."""
        if not self._path.parent.exists():
            create_parent_dirs(self._path.parent)
        with atomic_writer(self._path, sync=False) as file:
            file.write(f"{lease.heard_s!r} {lease.boot_id}".encode("ascii"))


def find_lease_file(data_dir: Path) -> FenceLeaseFile | None:
    """Return None if only /dev/shm is available, because a restart of a container or a logout can empty it."""
    memory_dir = find_memory_dir(data_dir)
    return FenceLeaseFile(memory_dir) if memory_dir is not None and memory_dir.parent == _HOST_DIRECTORY else None
