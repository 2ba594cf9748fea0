"""Record the container ID of each task in tmpfs, so that its cgroup can be found while Docker or the disk hangs.

An ID without a cgroup counts as proof that the task has exited, so a file must never name an earlier container.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.tmpfs_files import create_parent_dirs, find_memory_dir

DIRECTORY = "container-ids"


class ContainerIdFiles:
    """The methods block. A host without a writable tmpfs uses the data directory."""

    def __init__(self, data_dir: Path) -> None:
        self.disk_directory = data_dir.resolve() / DIRECTORY
        memory_dir = find_memory_dir(data_dir)
        self.directory = memory_dir / DIRECTORY if memory_dir else self.disk_directory
        self.is_in_memory = memory_dir is not None

    def get_gate(self, task_id: str) -> Path:
        """Return the path of a task's start gate (`lifecycle.start_gates`). The watchdog derives the same path."""
        return self.directory / f"{task_id}.gate"

    def write(self, task_id: str, container_id: str, *, is_required: bool = False) -> None:
        """Raise OSError if an earlier ID remains, or if a required ID cannot be written."""
        if self._is_recorded(task_id, container_id):
            return
        path = self.directory / task_id
        if os.path.lexists(path):
            path.unlink()
        try:
            self._create_directory()
            path.write_bytes(container_id.encode())
        except OSError as error:
            if is_required:
                raise
            # The watchdog can still stop the container through Docker.
            logger.warning("cannot record the container ID of task {task}: {}", error, task=task_id)
            with suppress(OSError):  # `agent.state.migration` would copy an earlier ID back.
                (self.disk_directory / task_id).unlink()

    def delete(self, task_id: str) -> None:
        with suppress(OSError):
            self.get_gate(task_id).rmdir()
        for path in (self.get_gate(task_id), self.directory / task_id, self.disk_directory / task_id):
            with suppress(OSError):
                path.unlink()

    def _is_recorded(self, task_id: str, container_id: str) -> bool:
        with suppress(OSError):
            return (self.directory / task_id).read_bytes() == container_id.encode()
        return False

    def _create_directory(self) -> None:
        if self.is_in_memory:
            create_parent_dirs(self.directory)
        else:
            self.directory.mkdir(mode=0o700, exist_ok=True)
