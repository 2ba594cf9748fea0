"""Record the container ID of each task in a file, so that the watchdog can find its cgroup while Docker hangs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from loguru import logger

DIRECTORY = "container-ids"


class ContainerIdFiles:
    """The methods block. The files are not synced to disk, because no container survives a reboot."""

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / DIRECTORY

    def write(self, task_id: str, container_id: str) -> None:
        path = self._directory / task_id
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            if not path.exists() or path.read_bytes() != container_id.encode():
                path.write_bytes(container_id.encode())
        except OSError as error:  # the watchdog can still stop the container through Docker
            logger.warning("cannot record the container ID of task {task}: {}", error, task=task_id)

    def delete(self, task_id: str) -> None:
        with suppress(OSError):
            (self._directory / task_id).unlink()
