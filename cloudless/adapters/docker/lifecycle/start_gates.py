"""Let the watchdog make a container's start fail, although Docker cannot cancel a start request.

A container with a protected volume mounts an empty directory in tmpfs, its *start gate*. When the fence has expired,
the watchdog closes the gate by replacing it with a symlink loop, and then kills the container's cgroup
(`adapters.watchdog.start_gates`). The runtime joins that cgroup before it mounts anything. A late start therefore
either fails at the mount or is killed, and the task's program never runs.

Docker creates a missing gate, so a reboot or a downgrade needs no cleanup.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from cloudless.adapters.docker.host_paths import HostPaths
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.host.tmpfs_files import create_parent_dirs
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest

MOUNT_PATH = "/.cloudless-gate"


class StartGates:
    """`id_files` must be in memory, because a gate on a hung disk would block the watchdog and the event loop."""

    def __init__(self, id_files: ContainerIdFiles, host_paths: HostPaths) -> None:
        self._id_files = id_files
        self._host_paths = host_paths

    async def add_mount(self, request: StartRequest, document: dict[str, Any]) -> None:
        """Raises ExecutorError."""
        if not request.has_protected_volume:
            return
        with suppress(PermanentError):  # The agent runs in a container that does not share its tmpfs with the host.
            sources = await self._host_paths.find_all({MOUNT_PATH: self._id_files.get_gate(request.task_id)})
            config = document["HostConfig"]
            config["Binds"] = [*config.get("Binds", ()), f"{sources[MOUNT_PATH]}:{MOUNT_PATH}:ro"]

    def open(self, request: StartRequest) -> None:
        """Docker also needs the gates of the containers whose files the task inherits. Raises OSError."""
        for task_id in (request.task_id, *request.inherits_from):
            if os.path.islink(gate := self._id_files.get_gate(task_id)):
                gate.unlink()
        if request.has_protected_volume:
            create_parent_dirs(self._id_files.directory)
            self._id_files.get_gate(request.task_id).mkdir(exist_ok=True)
