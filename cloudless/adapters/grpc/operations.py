"""Run long operations on behalf of streaming RPCs.

An operation without an ID ends with its stream. An operation with an ID is detached: it continues without a stream, and
a call with the same ID attaches to it and receives its result or error. This lets the next leader adopt it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from cloudless.errors import NotLeader, Unavailable

PROGRESS_PERIOD_S = 1.0
ABANDONED_AFTER_S = 600.0
State = TypeVar("State")


@dataclass(slots=True, eq=False)
class Operation(Generic[State]):
    """`state` is shared between the work and the calls. `term` belongs to the newest leader that has attached."""

    key: Hashable
    id: str
    term: int
    state: State
    task: asyncio.Task[Any] = field(init=False)
    expiry: asyncio.TimerHandle | None = None

    def cancel(self) -> None:
        if not self.task.cancelling():  # a second cancellation would interrupt the cleanup
            self.task.cancel()

    def require_term(self, term: int) -> None:
        if term < self.term:
            raise NotLeader(f"the leader of term {self.term} has taken over the operation from term {term}")

    def get_result(self) -> Any:
        if self.task.cancelled():
            raise Unavailable("the operation was canceled or superseded by a newer request")
        return self.task.result()


class Operations(Generic[State]):
    """An operation that no call follows for `abandoned_after_s` is canceled, and its result is discarded."""

    def __init__(self, abandoned_after_s: float = ABANDONED_AFTER_S) -> None:
        self._abandoned_after_s = abandoned_after_s
        self._operations: list[Operation[State]] = []

    def find(self, operation_id: str) -> Operation[State] | None:
        return next((other for other in self._operations if operation_id and other.id == operation_id), None)

    def attach(
        self,
        key: Hashable,
        state: State,
        work: Callable[[State], Awaitable[Any]],
        operation_id: str = "",
        term: int = 0,
    ) -> Operation[State]:
        """Return the operation with this ID, or start it. Raises NotLeader if the caller is a former leader.

        A new operation cancels the operations that have the same key, and waits for their cleanup.
        """
        if (operation := self.find(operation_id)) is not None:
            operation.require_term(term)
            operation.term = term
            return operation
        previous = [other for other in self._operations if other.key == key]
        for other in previous if operation_id else ():
            other.require_term(term)
        for other in previous:
            other.cancel()
        operation = Operation(key, operation_id, term, state)
        operation.task = asyncio.create_task(_run_after([other.task for other in previous], work, state))
        # Without this call, asyncio would log an error that no leader has collected.
        operation.task.add_done_callback(lambda task: task.cancelled() or task.exception())
        self._operations.append(operation)
        self._postpone_expiry(operation)
        return operation

    async def follow(self, operation: Operation[State]) -> AsyncGenerator[State, None]:
        """Yield the state every second until the operation ends. Raises NotLeader once a newer leader has attached."""
        term = operation.term
        try:
            self._postpone_expiry(operation)
            while not operation.task.done():
                yield operation.state
                await asyncio.wait({operation.task}, timeout=PROGRESS_PERIOD_S)
                operation.require_term(term)
                self._postpone_expiry(operation)
        finally:
            if not operation.id:
                self._discard(operation)
                await asyncio.wait({operation.task})

    async def cancel(self, operation_id: str) -> None:
        """Stop an operation and wait for its cleanup. Its ID stays known, so a delayed call cannot start it again."""
        if (operation := self.find(operation_id)) is not None:
            operation.cancel()
            await asyncio.wait({operation.task})

    async def close(self) -> None:
        for operation in self._operations:
            self._discard(operation)
        if self._operations:
            await asyncio.wait([operation.task for operation in self._operations])

    def _postpone_expiry(self, operation: Operation[State]) -> None:
        if operation.expiry is not None:
            operation.expiry.cancel()
        operation.expiry = asyncio.get_running_loop().call_later(self._abandoned_after_s, self._discard, operation)

    def _discard(self, operation: Operation[State]) -> None:
        def remove(task: object) -> None:
            self._operations = [other for other in self._operations if other is not operation]

        if operation.expiry is not None:
            operation.expiry.cancel()
        operation.cancel()
        operation.task.add_done_callback(remove)


async def _run_after(previous: list[asyncio.Task[Any]], work: Callable[[State], Awaitable[Any]], state: State) -> Any:
    while previous:
        await asyncio.wait({previous.pop()})
    return await work(state)
