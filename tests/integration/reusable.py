"""A cluster that the tests of a file reuse until a test changes it permanently."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Generic, TypeVar

T = TypeVar("T")


class Reusable(Generic[T]):
    """Starts the cluster on first use. Unlike `ClusterPool`, it accepts any setup and does not reset the cluster."""

    def __init__(self, start: Callable[[], AbstractContextManager[T]]) -> None:
        self._start = start
        self._exit_stack = ExitStack()
        self._cluster: T | None = None

    def acquire(self) -> T:
        """Return the cluster for a test that leaves it usable."""
        if self._cluster is None:
            self._cluster = self._exit_stack.enter_context(self._start())
        return self._cluster

    @contextmanager
    def consume(self) -> Iterator[T]:
        """Yield the cluster and stop it afterwards, so that the next test gets a new cluster."""
        try:
            yield self.acquire()
        finally:
            self.close()

    def close(self) -> None:
        self._cluster = None
        self._exit_stack.close()
