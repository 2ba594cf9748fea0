"""Get the writes that databases have acknowledged into their volumes, before those volumes are captured.

The servers are recognized by the names of their processes, so the image and its entrypoint do not matter. A server that
cannot write its changes never prevents a capture.

Elasticsearch is not flushed. With `index.translog.durability: async`, a backup can lack five seconds of its writes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path, PurePath
from typing import NamedTuple

from loguru import logger

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.host.procfs import argv_of, list_process_tree, name_of
from cloudless.agent.backups.redis_client import RedisClient
from cloudless.agent.backups.redis_save import save_changes
from cloudless.agent.backups.writers import can_write
from cloudless.agent.state.volumes import volume_path
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import HeldVolume, TaskDesired, TaskState
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.volumes.database_detection import COMMIT_DELAYS_S, REDIS, SERVER_EXECUTABLES
from cloudless.core.volumes.database_server_identity import list_servers
from cloudless.errors import BackupError, CloudlessError

SAVE_TIMEOUT_S = 120.0


class _Processes(NamedTuple):
    """`argv` includes the image's command. `names` has the name of each process by its PID."""

    argv: Sequence[str]
    names: dict[int, str]


class DatabaseFlush:
    """Flushes the databases of the running tasks that write to the volumes of one capture."""

    def __init__(self, runner: TaskRunner, data_dir: Path, volumes: Sequence[HeldVolume]) -> None:
        self._runner = runner
        self._data_dir = data_dir
        self._volumes = volumes

    async def wait_for_commits(self) -> None:
        """Wait for the databases that can acknowledge a commit shortly before they write it."""
        specs = (task.desired.spec for task in self._list_writers())
        engines = {engine for spec in specs for engine in list_servers(spec.image, (*spec.command, *spec.args))}
        engines.update(volume.database for volume in self._volumes)
        await asyncio.sleep(max((COMMIT_DELAYS_S.get(engine, 0.0) for engine in engines), default=0.0))

    async def save_redis(self, timeout_s: float = SAVE_TIMEOUT_S) -> dict[str, str]:
        """Return a warning for each volume that may still lack writes, by the volume's ID."""
        warnings: dict[str, str] = {}
        for task in self._list_writers():
            for volume_id, reason in (await self._save_task(task, timeout_s)).items():
                warnings[volume_id] = f"Redis in service {task.desired.workload} did not save, because {reason}"
                logger.warning("{}", warnings[volume_id], task=task.id)
        return warnings

    def _list_writers(self) -> list[LocalTask]:
        running = (task for task in self._runner.tasks.values() if task.state is TaskState.RUNNING)
        return [task for task in running if self._list_written(task.desired)]

    def _list_written(self, desired: TaskDesired) -> list[HeldVolume]:
        return [volume for volume in self._volumes if can_write(desired, volume)]

    async def _save_task(self, task: LocalTask, timeout_s: float) -> dict[str, str]:
        """Return why a server has not saved, by the ID of its volume."""
        spec, volumes = task.desired.spec, self._list_written(task.desired)
        target = self._runner.starter.find_probe_target(task)
        processes = await _inspect_processes(task, target)
        servers = await asyncio.to_thread(_list_redis_servers, processes)
        if target is None or not servers:
            is_expected = REDIS in list_servers(spec.image, (*spec.command, *spec.args))
            return {volume.id: "the agent cannot see its process" for volume in volumes if is_expected}
        reasons = {}
        for pid, (title, directory) in servers.items():
            for volume in (volume for volume in volumes if _contains(task.desired, volume, directory)):
                client, path = RedisClient(target, processes.names[pid], title), volume_path(self._data_dir, volume.id)
                try:
                    async with asyncio.timeout(timeout_s):
                        await save_changes(client, processes.argv, path, spec.limits.memory_mb)
                except TimeoutError:
                    reasons[volume.id] = f"it did not finish within {timeout_s:g} s"
                except BackupError as error:
                    reasons[volume.id] = "; ".join(filter(None, (error.message, error.hint)))
                except (CloudlessError, OSError) as error:
                    reasons[volume.id] = f"its client could not be run ({error})"
        return reasons


async def _inspect_processes(task: LocalTask, target: ProbeTarget | None) -> _Processes:
    roots, argv = [task.pid], [*task.desired.spec.command, *task.desired.spec.args]
    if target is not None and isinstance(target.executor, DockerExecutor):
        try:
            containers = await target.executor.inspect_running(task.id)
        except CloudlessError:
            containers = []
        roots = [container["State"]["Pid"] for container in containers]
        argv = [word for container in containers for word in (container["Path"], *container["Args"])]
    names = await asyncio.to_thread(lambda: {pid: name_of(pid) for root in roots for pid in list_process_tree(root)})
    return _Processes(argv, names)


def _list_redis_servers(processes: _Processes) -> dict[int, tuple[str, str]]:
    """Return the title and the data directory of each server. The child that writes a snapshot is omitted."""
    servers = {}
    for pid in (pid for pid, name in processes.names.items() if name in SERVER_EXECUTABLES[REDIS]):
        title = " ".join(argv_of(pid))
        if title and not title.split(" ")[0].endswith(("-rdb-bgsave", "-aof-rewrite", "-rdb-to-slaves", "-fork")):
            try:
                servers[pid] = title, os.readlink(f"/proc/{pid}/cwd")
            except OSError:
                continue
    return servers


def _contains(desired: TaskDesired, volume: HeldVolume, directory: str) -> bool:
    """Return whether a directory of a task is in a volume. A path outside all mounts may be in the image volume."""
    if mount := find_enclosing_mount(desired.spec, directory):
        return desired.volume_ids.get(mount.volume.name) == volume.id
    is_mounted = any(desired.volume_ids.get(mount.name) == volume.id for mount in desired.spec.volumes)
    return not is_mounted or volume.id in PurePath(directory).parts
