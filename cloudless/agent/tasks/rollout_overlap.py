"""Prevent a task and its replacement from running a database server on the same data during a rollout.

With `rollout.overlapVolumes`, the leader assigns the new task while the old task is still running. The new task is
blocked if either task starts a known database server, or if a writable mount contains a server's data. The leader then
stops the old task (`core.orchestration.volumes.rollout_overlap`). SQLite files do not block a task, because their locks
work across containers. Data that is stored under the replica's host name does, because the new task can have that name
only after the old task has stopped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path

from cloudless.agent.state.database_file_detection import inspect_directory
from cloudless.agent.state.hostname_detection import has_hostname_directory
from cloudless.agent.state.volumes import data_path
from cloudless.agent.tasks.volumes.locks import MAY_RUN, describe_wait
from cloudless.core.model import TaskDesired, TaskState, Volume
from cloudless.core.reason_codes import Reason
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.volumes.database_detection import SQLITE
from cloudless.core.volumes.database_server_identity import identify_program
from cloudless.errors import ExecutorError

_KERNEL_PATHS = ("/", "/dev", "/proc", "/sys")
"""Host paths that are not inspected, because reading a file of the kernel can have side effects."""


class OverlapGuard:
    """Checks whether a task may run at the same time as the task that it replaces. The runner updates `tasks`."""

    def __init__(
        self,
        tasks: Mapping[str, LocalTask],
        data_dir: Path,
        find_image_command: Callable[[TaskDesired], Awaitable[tuple[str, ...]]],
    ) -> None:
        self._tasks = tasks
        self._data_dir = data_dir
        self._find_image_command = find_image_command

    async def find_blocker(self, desired: TaskDesired) -> Reason:
        """Return why a task must wait for the other task of an overlap, or an empty reason if it may start."""
        for other in self._list_others(desired):
            try:
                risk = await self._find_risk(desired) or await self._find_risk(other)
            except ExecutorError as error:
                return Reason(f"cannot check whether the task runs a database: {error.message}", error.reason_code)
            if risk:
                return describe_wait(other.id, risk)
        return Reason()

    def _list_others(self, desired: TaskDesired) -> list[TaskDesired]:
        """Return the running tasks that overlap with this task. An old task that restarts is checked too.

        After two updates in quick succession, a task that the first update has replaced may still be stopping.
        """
        if not desired.spec.volumes:
            return []
        return [
            task.desired
            for task in self._tasks.values()
            if (task.state in MAY_RUN and _is_overlap(desired, task.desired))
            or (task.state is TaskState.STOPPING and desired.overlapped_task_id and _shares_slot(desired, task.desired))
        ]

    async def _find_risk(self, desired: TaskDesired) -> str:
        """Describe the data that a second writer could corrupt, or return "" if the task has no such data."""
        mounts = [mount for mount in desired.spec.volumes if _is_guarded(mount)]
        if not mounts:
            return ""
        if servers := identify_program(desired.spec, await self._find_image_command(desired)).servers:
            return f"the same {min(servers)} data"
        hostname = "" if desired.hostname == desired.spec.container.hostname else desired.hostname
        for mount, directory in self._list_directories(desired, mounts):
            contents = await inspect_directory(directory, mount.sub_path)
            if kinds := [kind for kind in contents.databases if kind != SQLITE]:
                return f"the {kinds[0]} data in {mount.mount_path}"
            if contents.is_restricted:
                return f"the files in {mount.mount_path}, which the agent cannot check for a database"
            if not hostname:
                continue
            if await asyncio.to_thread(has_hostname_directory, directory, mount.sub_path, hostname):
                return f"the host name {hostname}, under which data is stored in {mount.mount_path}"
        return ""

    def _list_directories(self, desired: TaskDesired, mounts: list[Volume]) -> Iterator[tuple[Volume, Path]]:
        for mount in mounts:
            if mount.name in desired.volume_ids:
                yield mount, data_path(self._data_dir, desired.volume_ids[mount.name], mount)
            elif (
                mount.host_path and not mount.on_drive and "/".join(mount.host_path.split("/")[:2]) not in _KERNEL_PATHS
            ):
                yield mount, Path(mount.host_path)


def _is_overlap(first: TaskDesired, second: TaskDesired) -> bool:
    return first.id == second.overlapped_task_id or second.id == first.overlapped_task_id


def _shares_slot(first: TaskDesired, second: TaskDesired) -> bool:
    return first.id != second.id and (first.workload_uid, first.slot) == (second.workload_uid, second.slot)


def _is_guarded(mount: Volume) -> bool:
    """Return whether both tasks write to a mount, and the user has not declared that this is safe.

    `shared` does not count for a Docker volume or a network drive, because Compose projects always set it.
    """
    return not mount.read_only and (mount.exclusive or mount.on_drive or bool(mount.host_path))
