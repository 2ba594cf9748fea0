"""Close the start gate of a container, so that a start that hangs in Docker fails when it continues.

`adapters.docker.lifecycle.start_gates` explains the design. The watchdog imports this module, which must not import
cloudless.

The gate has no effect if the agent's container does not share /run/cloudless with its host, or the host has no tmpfs. A
late container can then open connections until it is killed.
"""

from __future__ import annotations

import os
from contextlib import suppress


class StartGates:
    """`ids_dir` contains the gates. They exist only in tmpfs, and only for containers with a protected volume."""

    def __init__(self, ids_dir: str) -> None:
        self._ids_dir = ids_dir

    def is_open(self, task_id: str) -> bool:
        return os.path.isdir(self._get_path(task_id))

    def close(self, task_id: str) -> None:
        """Docker can create the directory again between the two steps, so the caller must repeat this call."""
        path = self._get_path(task_id)
        with suppress(OSError):
            os.rmdir(path)
            os.symlink(os.path.basename(path), path)

    def _get_path(self, task_id: str) -> str:
        return f"{self._ids_dir}/{task_id}.gate"
