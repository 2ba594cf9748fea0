"""The registry of this node's executors. An executor is pending if it is expected but not available yet."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from loguru import logger

from cloudless.agent.config import AgentLimits
from cloudless.core.model import ExecutorKind, Instance, TaskDesired
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorError, ExecutorUnavailable, NotFound, PermanentError
from cloudless.ports import Executor


class Executors:
    """The executors of an agent, indexed by name. `pending` lists the executors that are not available yet."""

    def __init__(self, executors: Mapping[str, Executor]) -> None:
        self._by_name = dict(executors)
        self.pending: frozenset[str] = frozenset()

    def __iter__(self) -> Iterator[Executor]:
        return iter(tuple(self._by_name.values()))

    def find(self, task: LocalTask) -> Executor | None:
        """Return the task's executor, or None if it is not available on this node."""
        return self._by_name.get(task.desired.spec.executor.value)

    def get(self, task: LocalTask) -> Executor:
        """Return the executor that runs the task, such as the Docker or process executor.

        Raises ExecutorUnavailable if the executor is pending, and PermanentError if this node does not have the
        executor.
        """
        name = task.desired.spec.executor.value
        executor = self._by_name.get(name)
        if reason := self.describe_pending(task):
            raise ExecutorUnavailable(reason)
        if executor is None:
            raise PermanentError(
                f"this node has no {name} executor", hint=f"the available executors are: {', '.join(self._by_name)}"
            )
        return executor

    def describe_pending(self, task: LocalTask) -> str:
        """Return a status message if the task's executor is not available yet, or "" otherwise."""
        name = task.desired.spec.executor.value
        return f"waiting for the {name} executor to become available on this node" if name in self.pending else ""

    async def find_image_command(self, desired: TaskDesired) -> tuple[str, ...]:
        """Return the entrypoint and default command of a task's image, or () if unknown. Raises ExecutorError."""
        executor = self._by_name.get(desired.spec.executor.value)
        if executor is None and desired.spec.executor.value in self.pending:
            raise ExecutorUnavailable(
                f"cannot inspect the image of task {desired.id}: the node's Docker engine is not available yet"
            )
        return await executor.find_image_command(desired.spec) if executor is not None else ()

    async def adopt(self, awaited: Collection[str]) -> list[Instance]:
        """Return the existing processes and containers of all executors. The executors in `awaited` are marked as
        pending.

        Raises ExecutorError.
        """
        self.pending = frozenset(awaited)
        return [instance for executor in self for instance in await executor.adopt()]

    async def add(self, executor: Executor) -> tuple[Instance, ...]:
        """Register a newly available executor, and return its existing processes or containers.

        Raises ExecutorError, in which case nothing is changed.
        """
        instances = await executor.adopt()
        self._by_name[executor.name] = executor
        self.pending -= {executor.name}
        return instances

    async def remove_orphan(self, orphan: Instance, grace_s: float, retry_s: float) -> None:
        """Stop and remove an orphaned process or container, retrying on failure.

        An attempt is orphaned if its task is neither in the journal nor in the coordinator's assignments.
        """
        logger.warning("task {task} is orphaned; stopping its process and removing its files", task=orphan.task_id)
        for executor in self:
            while True:
                try:
                    await executor.stop(orphan.task_id, orphan.attempt, grace_s=grace_s)
                    with suppress(NotFound):
                        await executor.wait(orphan.task_id, orphan.attempt)
                    await executor.remove(orphan.task_id)
                    break
                except (ExecutorError, OSError) as error:
                    logger.debug("cannot remove orphaned task {task}: {}", error, task=orphan.task_id)
                await asyncio.sleep(retry_s)

    async def wait(self, task: LocalTask, attempt: int, retry_s: float) -> Instance:
        """Wait for a task attempt to exit, and return its final status. Errors are retried indefinitely."""
        while True:
            try:
                return await self.get(task).wait(task.id, attempt)
            except NotFound:
                cause = "the executor no longer has a record of the task"
                if task.desired.spec.executor is ExecutorKind.DOCKER:
                    cause = "its container was removed, as with `docker rm`"
                return Instance(
                    task_id=task.id,
                    attempt=attempt,
                    running=False,
                    message=f"the task's exit status is unknown because {cause}",
                )
            except (ExecutorError, OSError) as error:
                logger.warning("cannot wait for task {task} to exit: {}", error, task=task.id)
                await asyncio.sleep(retry_s)

    async def stop(self, task: LocalTask, attempt: int, grace_s: float, retry_s: float) -> None:
        """Send a stop request for a task attempt, retrying until the executor accepts the request."""
        while True:
            try:
                return await self.get(task).stop(task.id, attempt, grace_s=grace_s)
            except (ExecutorError, OSError) as error:
                logger.warning("cannot stop task {task}: {}", error, task=task.id)
                if isinstance(error, ExecutorUnavailable | PermanentError):  # pending (retried later) or missing
                    return None
            await asyncio.sleep(retry_s)

    async def stop_for_shutdown(self, task: LocalTask, limits: AgentLimits) -> None:
        """Stop a task's process because the agent is shutting down. The task's journal entry is not changed."""
        grace_s = task.desired.spec.stop_grace_s
        # Try twice: the first request has no effect if it arrives while the executor is still starting the process.
        for timeout_s in (limits.exit_first_wait_s, grace_s + limits.exit_margin_s):
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.stop(task, task.attempt, grace_s, limits.wait_retry_s)
                    await self.wait(task, task.attempt, limits.wait_retry_s)
                return
        logger.error("task {task} did not stop in time", task=task.id)
