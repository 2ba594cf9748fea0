"""Clean up the host after the agent has been stopped permanently. Tasks that are still running are reported.

The private keys of routes and the containers of finished tasks are always removed. Secrets, registry logins and loaded
images are removed only if no tasks are running; a reinstalled agent fetches them again. The journal, the identity and
the volumes are kept. An unused volume pool is unmounted.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing
from dataclasses import dataclass

from cloudless.adapters.btrfs.pool_file import PoolFile
from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.docker.images.pushed_images import list_tags, remove_tags
from cloudless.agent.network.service_map_disk_cache import SECRETS_DIRECTORY
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.pool_layout import POOL, POOL_FILE
from cloudless.core.network.kernel.local_task_ports import ACTIVE_STATES
from cloudless.errors import ExecutorError
from cloudless.settings import AgentSettings

_TASK_SECRET_DIRS = ("secrets", "registry-logins")


@dataclass(frozen=True, slots=True)
class CleanupResult:
    """The result of cleaning up a host.

    `running` lists the IDs of tasks that may still be running. `faults` describes each item that could not be removed,
    and how to remove it manually.
    """

    running: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()


async def clean_up_host(settings: AgentSettings) -> CleanupResult:
    """Remove the agent's unused containers and secrets, and report anything that remains."""
    with closing(Journal(settings.data_dir, threads_max=1)) as journal:
        head, tasks = await journal.load()
    running, faults = {task.id for task in tasks if task.state in ACTIVE_STATES}, []
    try:
        running |= await _remove_ended_containers(Engine(settings.docker_host), head.agent_id)
    except ExecutorError as error:
        faults.append(
            f"some containers may not have been removed ({error.message}): run `docker ps --all --filter "
            "name=cloudless-` to check"
        )
    for name in (SECRETS_DIRECTORY, *(() if running else _TASK_SECRET_DIRS)):
        shutil.rmtree(directory := settings.data_dir / name, ignore_errors=True)
        if directory.exists():
            faults.append(
                f"cannot remove the secrets in directory {directory}; delete the directory manually before you "
                "decommission this host"
            )
    if not running:
        mount_point = settings.data_dir / POOL
        try:
            await asyncio.to_thread(PoolFile(settings.data_dir / POOL_FILE, mount_point).unmount)
        except OSError as error:
            faults.append(f"cannot unmount the volume pool ({error.strerror}): run `umount {mount_point}`")
    return CleanupResult(tuple(sorted(running)), tuple(faults))


async def _remove_ended_containers(engine: Engine, agent_id: str) -> set[str]:
    """Remove the containers of finished tasks, and return the IDs of the running tasks. Raises ExecutorError."""
    if not agent_id or not await engine.is_listening():
        return set()
    await engine.probe()
    with closing(DockerExecutor(engine, agent_id)) as executor:
        instances = await executor.adopt()
        running = {instance.task_id for instance in instances if instance.running}
        for task_id in sorted({instance.task_id for instance in instances} - running):
            await executor.remove(task_id)
    if not running:
        await remove_tags(engine, await list_tags(engine, agent_id))
    return running
