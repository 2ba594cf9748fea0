"""Where the service network has a say in a task's life."""

from __future__ import annotations

from typing import Protocol

from cloudless.core.model import Instance, Port, TaskDesired
from cloudless.core.tasks.local_task import LocalTask
from cloudless.ports import StartRequest


class StartHook(Protocol):
    """Is called around every start, for several tasks at once. Inherit from it to write only one method."""

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Return what the executor is to start; its ports are chosen. Raises ExecutorError: the start has failed."""
        return request

    async def after_start(self, desired: TaskDesired, instance: Instance) -> None:
        """Take in an attempt that was started, before it is reported. Raises nothing: the attempt runs."""
        return


class TaskHooks(StartHook):
    """All that the task runner calls. These do nothing."""

    def list_reserved_ports(self) -> set[int]:
        """Return the numbers that are not to be chosen for a task, though nobody listens on them."""
        return set()

    def can_discover_ports(self) -> bool:
        """Return whether this node can lead a port of its own to a container that runs already."""
        return False

    async def list_listening(self, task: LocalTask) -> list[Port]:
        """Return the ports on which a running container listens for others, as discovered ones. Raises OSError."""
        return []

    async def after_discovery(self) -> None:
        """Return when the ports that the node's tasks have now lead to them."""

    def after_step(self, task: LocalTask) -> None:
        """Take in a task that has changed, or was found in the journal."""

    async def before_stop(self, task: LocalTask) -> None:
        """Return when the task may get its stop signal."""

    def forget(self, task_id: str) -> None:
        """Forget a task that has ended and is assigned no more."""
