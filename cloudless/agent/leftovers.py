"""Clear away what an agent that has ended for good leaves on its host, and find the tasks that run on without it.

The keys of routes always go, as do the containers of tasks that have ended. Secrets, registry logins and the images
it has loaded go unless tasks run on. An agent that is installed again gets them anew. Journal, identity and volumes
stay.
"""

from __future__ import annotations

import shutil
from contextlib import closing
from dataclasses import dataclass

from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.docker.pushed_images import list_tags, remove_tags
from cloudless.agent.network.map_files import SECRETS_DIRECTORY
from cloudless.agent.state.journal import Journal
from cloudless.core.network.kernel.own_tasks import LIVING
from cloudless.errors import ExecutorError
from cloudless.settings import AgentSettings

_SECRETS_OF_TASKS = ("secrets", "registry-logins")


@dataclass(frozen=True, slots=True)
class Leftovers:
    """`running`: the ids of tasks that may still run. `faults`: what could not be removed, each with its cure."""

    running: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()


async def clear_leftovers(settings: AgentSettings) -> Leftovers:
    """Remove what nothing needs any more; return what is left."""
    with closing(Journal(settings.data_dir, threads_max=1)) as journal:
        head, tasks = await journal.load()
    running, faults = {task.id for task in tasks if task.state in LIVING}, []
    try:
        running |= await _remove_ended_containers(Engine(settings.docker_host), head.agent_id)
    except ExecutorError as error:
        faults.append(f"containers may be left ({error.message}): see `docker ps --all --filter name=cloudless-`")
    for name in (SECRETS_DIRECTORY, *(() if running else _SECRETS_OF_TASKS)):
        shutil.rmtree(directory := settings.data_dir / name, ignore_errors=True)
        if directory.exists():
            faults.append(f"{directory} holds secrets and cannot be removed: delete it before you give this host away")
    return Leftovers(tuple(sorted(running)), tuple(faults))


async def _remove_ended_containers(engine: Engine, agent_id: str) -> set[str]:
    """Return the tasks that have a running container, and keep theirs. Raises ExecutorError."""
    if not agent_id or not await engine.is_listening():
        return set()
    await engine.probe()
    with closing(DockerExecutor(engine, agent_id)) as executor:
        found = await executor.adopt()
        running = {one.task_id for one in found if one.running}
        for task_id in sorted({one.task_id for one in found} - running):
            await executor.remove(task_id)
    if not running:
        await remove_tags(engine, await list_tags(engine, agent_id))
    return running
