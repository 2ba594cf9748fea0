"""Find the tasks that can write to volumes, and keep them from writing while an operation runs."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.process import ProcessExecutor
from cloudless.adapters.volume_backups.containerd_shims import find_shim
from cloudless.adapters.volume_backups.freeze import DUMP_HINT, Operation, build_plan, run_frozen
from cloudless.adapters.volume_backups.freezer import find_container_cgroup
from cloudless.agent.tasks.freeze_gate import FreezeHold
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import HeldVolume, TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.volumes.image_volumes import build_image_volume_name
from cloudless.errors import BackupError

SETTLE_TIMEOUT_S = 120.0
SETTLE_POLL_S = 0.05


def mounts_volume(desired: TaskDesired, volume: HeldVolume) -> bool:
    """Return whether a task mounts a volume. A task uses a new image volume before the leader assigns its ID."""
    image_volume = desired.namespace, build_image_volume_name(desired.workload, desired.slot)
    return volume.id in desired.volume_ids.values() or (volume.namespace, volume.name) == image_volume


def can_write(desired: TaskDesired, volume: HeldVolume) -> bool:
    mounts = [mount for mount in desired.spec.volumes if desired.volume_ids.get(mount.name) == volume.id]
    return any(not mount.read_only for mount in mounts) if mounts else mounts_volume(desired, volume)


def list_sidecar_groups(writers: Iterable[LocalTask], tasks: Iterable[LocalTask]) -> set[str]:
    """Return the IDs of the writers, their owners and all their sidecars, which may answer each other's probes."""
    owner_ids = {task.desired.owner_task_id or task.id for task in writers}
    return {task.id for task in tasks if (task.desired.owner_task_id or task.id) in owner_ids}


@dataclass(slots=True)
class _Targets:
    cgroups: list[Path] = field(default_factory=list)
    shims: list[int] = field(default_factory=list)


class VolumeWriters:
    """The writers of the volumes of one backup or snapshot. The freezes on a node run one at a time."""

    def __init__(self, runner: TaskRunner, volumes: Sequence[HeldVolume]) -> None:
        self._runner = runner
        self._volumes = volumes

    @property
    def are_running(self) -> bool:
        return bool(self._list_writers())

    async def run_frozen(self, operation: Operation, timeout_s: float, journal: Path) -> float:
        """Run `operation` while nothing writes to the volumes. Return how long tasks were frozen, in seconds."""
        await self._wait_until_settled()  # without the lock first, so that a slow task does not delay other volumes
        async with self._runner.freeze_gate.lock:
            await self._wait_until_settled()
            hold = self._runner.freeze_gate.hold = FreezeHold(self._mounts_any, timeout_s)
            try:
                freeze_s = await self._freeze_writers(operation, timeout_s, journal)
            finally:
                self._runner.freeze_gate.release()
        if hold.overrun_by:
            raise BackupError(
                f"container {hold.overrun_by} had to start or stop while its volume was being copied",
                hint="run the backup again",
            )
        return freeze_s

    def _mounts_any(self, desired: TaskDesired) -> bool:
        """Include read-only mounts, because the agent may update a volume from a folder or an image at any start."""
        return any(mounts_volume(desired, volume) for volume in self._volumes)

    def _list_writers(self) -> list[LocalTask]:
        active = (task for task in self._runner.tasks.values() if task.attempt and not is_final(task.state))
        return [task for task in active if any(can_write(task.desired, volume) for volume in self._volumes)]

    async def _wait_until_settled(self) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + SETTLE_TIMEOUT_S
        while task_ids := self._list_unsettled():
            if loop.time() > deadline_s:
                raise BackupError(
                    f"cannot freeze the volume's writers, because container {task_ids[0]} is starting or stopping",
                    hint="run the backup again later",
                )
            await asyncio.sleep(SETTLE_POLL_S)

    def _list_unsettled(self) -> list[str]:
        return [
            *(desired.id for desired in self._runner.freeze_gate.starting if self._mounts_any(desired)),
            *(task.id for task in self._list_writers() if task.state is TaskState.STOPPING),
            *self._runner.orphans.list_ids(),  # their volumes are unknown
        ]

    async def _freeze_writers(self, operation: Operation, timeout_s: float, journal: Path) -> float:
        writers, targets = self._list_writers(), _Targets()
        for task in writers:
            await self._add_targets(task, targets)
        if not targets.cgroups:
            await operation()
            return 0.0
        with self._runner.probes.suspend(list_sidecar_groups(writers, self._runner.tasks.values())):
            return await run_frozen(build_plan(targets.cgroups, targets.shims, timeout_s), journal, operation)

    async def _add_targets(self, task: LocalTask, targets: _Targets) -> None:
        """Query the executor, because the recorded state of a task can lag behind its processes."""
        executor = self._runner.find_executor(task.id)
        if isinstance(executor, DockerExecutor):
            await _add_containers(executor, task.id, targets)
        elif not isinstance(executor, ProcessExecutor):
            raise BackupError(
                f"cannot freeze container {task.id}, because its executor is not available",
                hint="check that Docker is running on the node",
            )
        elif not executor.groups.can_freeze:
            raise BackupError(
                f"cannot freeze container {task.id}, because the agent cannot use cgroups", hint=DUMP_HINT
            )
        elif cgroup := await asyncio.to_thread(executor.groups.prepare_freezer, task.id):
            targets.cgroups.append(cgroup)
        elif task.state is TaskState.RUNNING and os.path.exists(f"/proc/{task.pid}"):
            raise BackupError(
                f"cannot freeze container {task.id}, because it has no cgroup", hint="restart the container"
            )


async def _add_containers(executor: DockerExecutor, task_id: str, targets: _Targets) -> None:
    for container in await executor.inspect_running(task_id):
        pid = container["State"]["Pid"]
        cgroup = find_container_cgroup(pid, container["Id"])
        if cgroup is None:
            raise BackupError(
                f"cannot freeze container {task_id}: it has just exited, or the agent runs in a container and "
                "cannot access the host's cgroups",
                hint=DUMP_HINT,
            )
        targets.cgroups.append(cgroup)
        if container["State"].get("Health") and (shim := find_shim(pid)):
            targets.shims.append(shim)
