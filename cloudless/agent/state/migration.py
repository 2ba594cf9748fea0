"""Convert what earlier releases have stored in the agent's data directory.

Every step is idempotent and runs at each start. A failed step never prevents the start.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.host.permissions import restrict_directory
from cloudless.rpc.v1.agent_pb2 import JournalHead


def migrate_data_dir(data_dir: Path) -> None:
    """Call this with the directory locked, before any component reads it. The function blocks."""
    _restrict_task_volumes(data_dir)
    _copy_container_ids(data_dir)


def migrate_head(head: JournalHead) -> None:
    """A stored head may have addresses without coordinator IDs. They count as newly discovered.

    The head is converted in memory when it is read, so that a full disk cannot lose the addresses.
    """
    if head.coordinators:
        return
    now_ms = time.time_ns() // 1_000_000
    for address in head.coordinator_addresses:
        head.coordinators.add(id=address, address=address, confirmed_ms=now_ms)


def _restrict_task_volumes(data_dir: Path) -> None:
    """The directory with a process's non-persistent volumes may be accessible to other users."""
    for path in data_dir.glob("tasks/*/volumes"):
        restrict_directory(path)


def _copy_container_ids(data_dir: Path) -> None:
    """The IDs may be on the disk instead of in tmpfs. The originals stay, because a running watchdog may read them."""
    id_files = ContainerIdFiles(data_dir)
    with suppress(OSError, ValueError):
        for path in id_files.disk_directory.iterdir():
            copy = id_files.directory / path.name
            if not copy.exists() or copy.stat().st_mtime < path.stat().st_mtime:
                id_files.write(path.name, path.read_text())
