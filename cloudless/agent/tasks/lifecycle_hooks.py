"""Define the callbacks that the agent invokes when a task starts, changes state or stops. The service network
implements these hooks.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Protocol

from cloudless.core.model import Instance, Port, TaskDesired, VolumeFence
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import StartRequest


class StartHook(Protocol):
    """Hooks that run before and after each task start.

    They may be called for several tasks concurrently. Subclass this protocol to override only one method.
    """

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Modify a task's start request before it is passed to the executor. Called after the task's ports have been
        allocated.

        Raise ExecutorError to fail the start.
        """
        return request

    async def after_start(self, desired: TaskDesired, instance: Instance) -> None:
        """Run after the executor has started the task's process or container. This hook runs before the attempt's
        status is reported. Must not raise, because the attempt is running.
        """
        return


class TaskHooks(StartHook):
    """All hooks that the task runner calls. The default implementations do nothing."""

    def list_reserved_ports(self) -> set[int]:
        """Return the port numbers that must not be allocated to tasks, even if nothing is listening on them."""
        return set()

    def can_discover_ports(self) -> bool:
        """Return whether this node can forward a host port to a container that is already running."""
        return False

    async def list_listening(self, task: LocalTask) -> list[Port]:
        """Return the ports that a running container listens on, excluding loopback ports. The ports are marked as
        discovered. Raises OSError.
        """
        return []

    async def after_discovery(self) -> None:
        """Wait until traffic to the newly discovered ports is forwarded to the tasks."""

    def after_step(self, task: LocalTask) -> None:
        """Run after each change to a task's state. This hook also runs when a task is loaded from the journal."""

    async def before_stop(self, task: LocalTask) -> None:
        """Run before the stop signal is sent to a task. The hook can delay the signal, for example to drain
        connections.
        """

    def forget(self, task_id: str) -> None:
        """Discard the state of a task that has ended and is no longer assigned."""


class FenceHooks:
    """The calls through which the runner enforces volume fences. `coordinators.fence_monitor` implements them."""

    def recover(self, task: LocalTask) -> None:
        """Restore the deadline of a journaled task from the saved lease, before a renewal can hide its expiration."""

    def after_step(self, before: LocalTask, after: LocalTask) -> None:
        """Handle a change of a task."""

    def remove_from_watchdog(self, task_id: str) -> AbstractAsyncContextManager[None]:
        """Return a context that withholds a task's fence from the watchdog while the fence's removal is journaled."""
        return nullcontext()

    def has_expired(self, task: LocalTask) -> bool:
        """Return whether the node's lease has expired during the task's current attempt."""
        return False

    def limit_grace_s(self, task: LocalTask, grace_s: float) -> float:
        """Shorten a grace period so that it ends at the deadline of the task's fence."""
        return grace_s

    def awaits_lease(self, task: LocalTask) -> bool:
        """Return whether the task's next attempt must wait for a lease or, without a fence, for assignments."""
        return False

    async def find_start_blocker(self, task: LocalTask) -> str:
        """Pass the fence of a task to the watchdog. Return the reason why the task cannot start, or "" if it can."""
        return ""

    def find_acknowledged(self, task_id: str) -> VolumeFence | None:
        """Return the fence that is enforced even if the agent crashes."""
        return None
