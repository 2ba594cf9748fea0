"""What this node runs its tasks with, by name. One may be awaited: it is known of, and comes later."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from loguru import logger

from cloudless.agent.config import AgentLimits
from cloudless.core.model import Instance, TaskDesired
from cloudless.core.tasks.local_task import LocalTask
from cloudless.errors import ExecutorAway, ExecutorError, NotFound, Permanent
from cloudless.ports import Executor


class Executors:
    """The executors of one agent. `awaited` are the names of those that are to come."""

    def __init__(self, found: Mapping[str, Executor]) -> None:
        self._found = dict(found)
        self.awaited: frozenset[str] = frozenset()

    def __iter__(self) -> Iterator[Executor]:
        return iter(tuple(self._found.values()))

    def find(self, task: LocalTask) -> Executor | None:
        """Return what runs the task, None if nothing here does."""
        return self._found.get(task.desired.spec.executor.value)

    def get(self, task: LocalTask) -> Executor:
        """Return what runs the task. Raises ExecutorAway while it is awaited, Permanent if this node has none such."""
        name = task.desired.spec.executor.value
        found = self._found.get(name)
        if lack := self.find_lack(task):
            raise ExecutorAway(lack)
        if found is None:
            raise Permanent(f"this node has no {name} executor", hint=f"it has: {', '.join(self._found)}")
        return found

    def find_lack(self, task: LocalTask) -> str:
        """Return what the task waits for, "" if its executor is not awaited."""
        name = task.desired.spec.executor.value
        return f"this node has no {name} executor yet" if name in self.awaited else ""

    async def find_image_command(self, desired: TaskDesired) -> tuple[str, ...]:
        """Return the entrypoint and default command of a task's image, or () if unknown. Raises ExecutorError."""
        executor = self._found.get(desired.spec.executor.value)
        if executor is None and desired.spec.executor.value in self.awaited:
            raise ExecutorAway(f"cannot inspect the image of task {desired.id} until its Docker engine responds")
        return await executor.find_image_command(desired.spec) if executor is not None else ()

    async def adopt(self, awaited: Collection[str]) -> list[Instance]:
        """Return what all of them know of an earlier life; from now on `awaited` are to come. Raises ExecutorError."""
        self.awaited = frozenset(awaited)
        return [instance for executor in self for instance in await executor.adopt()]

    async def add(self, executor: Executor) -> tuple[Instance, ...]:
        """Take in one that came, and return what it knows. Raises ExecutorError, changing nothing."""
        instances = await executor.adopt()
        self._found[executor.name] = executor
        self.awaited -= {executor.name}
        return instances

    async def end_stray(self, stray: Instance, grace_s: float, retry_s: float) -> None:
        """End an attempt that neither the journal nor the coordinator knows; ask again until it is forgotten."""
        logger.warning("task {task}: nobody knows it; ending its process and files", task=stray.task_id)
        for executor in self:
            while True:
                try:
                    await executor.stop(stray.task_id, stray.attempt, grace_s=grace_s)
                    with suppress(NotFound):
                        await executor.wait(stray.task_id, stray.attempt)
                    await executor.remove(stray.task_id)
                    break
                except (ExecutorError, OSError) as error:
                    logger.debug("stray {task}: {}", error, task=stray.task_id)
                await asyncio.sleep(retry_s)

    async def wait(self, task: LocalTask, attempt: int, retry_s: float) -> Instance:
        """Return how an attempt ended, however long it takes; what cannot be waited for is asked again."""
        while True:
            try:
                return await self.get(task).wait(task.id, attempt)
            except NotFound:
                return Instance(task_id=task.id, attempt=attempt, running=False, message="its files are gone")
            except (ExecutorError, OSError) as error:
                logger.warning("task {task}: cannot be waited for: {}", error, task=task.id)
                await asyncio.sleep(retry_s)

    async def stop(self, task: LocalTask, attempt: int, grace_s: float, retry_s: float) -> None:
        """Have the attempt ended, asking again until its executor has taken that in."""
        while True:
            try:
                return await self.get(task).stop(task.id, attempt, grace_s=grace_s)
            except (ExecutorError, OSError) as error:
                logger.warning("task {task}: cannot be stopped: {}", error, task=task.id)
                if isinstance(error, ExecutorAway | Permanent):  # to be asked once it has come, or never
                    return None
            await asyncio.sleep(retry_s)

    async def end(self, task: LocalTask, limits: AgentLimits) -> None:
        """End a task's process because the agent leaves; the task itself stays as it is in the journal."""
        grace_s = task.desired.spec.stop_grace_s
        # Twice: the first may come while the executor is still starting it, and find nothing to end.
        for patience_s in (limits.exit_first_wait_s, grace_s + limits.exit_margin_s):
            with suppress(TimeoutError):
                async with asyncio.timeout(patience_s):
                    await self.stop(task, task.attempt, grace_s, limits.wait_retry_s)
                    await self.wait(task, task.attempt, limits.wait_retry_s)
                return
        logger.error("task {task}: did not end in time", task=task.id)
