"""Authorize, audit and relay a bidirectional stream between a client and the agent that runs a task.

::

    client ──requests──► this coordinator ──requests──► agent ──► task
           ◄─responses─                   ◄─responses─

A message is forwarded only when the receiver accepts it, so the coordinator does not buffer messages. When either side
cancels its stream, the other stream is canceled too.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import grpc.aio
from loguru import logger

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.api.tasks import find_task
from cloudless.coordinator.identity.caller import current_actor, require_allowed
from cloudless.core.identity.privileges import authorize_exec
from cloudless.core.model import ExecutorKind
from cloudless.core.orchestration.condition_evictions import describe_condition
from cloudless.core.plan import Change, Precondition
from cloudless.core.state import Task, View
from cloudless.core.state.cluster_view import find_runtime_failure
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.common_pb2 import WriteOptions

Request = TypeVar("Request")


class StreamLimit:
    """Limits the number of concurrent streams on this coordinator. `description` names the streams in the error."""

    def __init__(self, count_max: int, description: str) -> None:
        self._count_max = count_max
        self._description = description
        self._count = 0

    @contextmanager
    def count_stream(self) -> Iterator[None]:
        if self._count >= self._count_max:
            raise Unavailable(
                f"this coordinator has reached its limit of {self._count_max} concurrent {self._description}",
                hint="use another coordinator",
            )
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1


def get_authorized_task(view: View, task_id: str, action: str) -> Task:
    """Return a running task in which the caller may run commands. `action` is worded to follow "cannot"."""
    task = find_task(view, task_id)
    require_allowed(lambda caller: authorize_exec(view, caller, task))
    if task.ended:
        raise Conflict(f"task {task_id} has terminated", hint="run `cloudless task list` to list the running tasks")
    if (failure := find_runtime_failure(view, task)) is not None:
        cause = describe_condition(task.desired.node_id, failure)
        raise Conflict(f"cannot {action} task {task_id} because {cause}", hint=failure.fix)
    return task


def require_container(task: Task, action: str, *, hint: str = "") -> None:
    """Raise Conflict for a process task. `action` is worded to follow "cannot"."""
    if task.desired.spec.executor is not ExecutorKind.DOCKER:
        raise Conflict(f"cannot {action} task {task.id} because it is a process task, not a container", hint=hint)


async def write_audit_event(access: StateAccess, task: Task, kind: str, message: str, context: Any) -> None:
    """Record an access to a task. Write errors are propagated, so that the access cannot happen without a record."""
    workload = f"{task.desired.namespace}/{task.desired.workload}"  # The audit trail outlives the task.
    logger.info("{} {} (task {task})", current_actor() or "an anonymous caller", message, task=task.id)

    def decide(view: View) -> WriteDecision:
        event = access.event(kind, f"task/{task.id}", f"{message} ({workload})")
        return WriteDecision(Change(puts=(event,), preconditions=(Precondition(event.key, 0),), reason=kind), {})

    await access.write(WriteOptions(), task.id.encode(), decide, context, allow_low_space=True)


async def relay_stream(
    first: Request, requests: AsyncIterator[Request], call: Any, validate: Callable[[Request], None]
) -> AsyncGenerator[Any, None]:
    """Send the client's requests to the agent's `call`, and yield the agent's responses.

    The relay stops when the agent ends the stream or `validate` rejects a request.
    """
    sending = asyncio.create_task(_forward_requests(first, requests, call, validate), name="relay-requests")
    try:
        async for response in call:
            yield response
    except (asyncio.CancelledError, grpc.aio.AioRpcError):
        if sending.done() and not sending.cancelled() and isinstance(rejection := sending.exception(), CloudlessError):
            raise rejection from None
        raise
    finally:
        call.cancel()
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)


async def _forward_requests(
    first: Request, requests: AsyncIterator[Request], call: Any, validate: Callable[[Request], None]
) -> None:
    """Forward the client's messages to the agent, and cancel the call if a message is rejected.

    Raises InvalidSpec or Denied.
    """
    try:
        # the call has ended; its reader reports the error
        with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await call.write(first)
            async for request in requests:
                validate(request)
                await call.write(request)
            await call.done_writing()
    except CloudlessError:
        call.cancel()
        raise
