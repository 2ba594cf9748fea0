"""Send independent changes concurrently, so that none of them continues after the caller has failed."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

from cloudless.client.transport.cancellation import CancelScope, on_cancel
from cloudless.client.transport.concurrency import map_concurrently

T = TypeVar("T")
V = TypeVar("V")


def change_concurrently(function: Callable[[V], T], items: Iterable[V]) -> list[T]:
    """Like `map_concurrently`, but Ctrl-C cancels the calls. Their next requests could otherwise follow an undo."""
    scope = CancelScope()
    with on_cancel(scope.cancel), scope.activate():
        try:
            return map_concurrently(function, items)
        finally:
            scope.cancel()
