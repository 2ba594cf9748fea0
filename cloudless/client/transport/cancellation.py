"""Cancel a blocking operation from another thread.

An operation runs inside a `CancelScope`, which is stored in a context variable. Canceling the scope aborts the RPCs
that are in flight and interrupts `sleep`, and the operation then raises `Canceled`. A thread that an operation starts
with `contextvars.copy_context().run` belongs to the same scope. Outside a scope, nothing can be canceled.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from cloudless.client.transport.read_cache import forget_reads


class Canceled(BaseException):
    """The operation was canceled. Like KeyboardInterrupt, this exception passes through retry loops."""


class CancelScope:
    """A cancellation signal for one operation. All methods are thread-safe."""

    def __init__(self) -> None:
        self._canceled = threading.Event()
        self._lock = threading.RLock()  # reentrant, because a signal handler may call `cancel`
        self._callbacks: dict[object, Callable[[], object]] = {}

    @property
    def canceled(self) -> bool:
        return self._canceled.is_set()

    def cancel(self) -> None:
        with self._lock:
            self._canceled.set()
            callbacks, self._callbacks = self._callbacks, {}
        for callback in list(callbacks.values()):
            callback()

    @contextmanager
    def activate(self) -> Iterator[None]:
        """Run the `with` block inside this scope."""
        token = _scope.set(self)
        try:
            yield
        finally:
            _scope.reset(token)

    @contextmanager
    def on_cancel(self, callback: Callable[[], object]) -> Iterator[None]:
        """Call `callback` if the scope is canceled before or during the `with` block."""
        key = object()
        with self._lock:
            self._callbacks[key] = callback
        try:
            if self.canceled:
                callback()
            yield
        finally:
            with self._lock:
                self._callbacks.pop(key, None)

    def sleep(self, seconds: float) -> None:
        if self._canceled.wait(seconds):
            raise Canceled


_scope: ContextVar[CancelScope | None] = ContextVar("cancel_scope", default=None)


def is_cancelable() -> bool:
    return _scope.get() is not None


def raise_if_canceled() -> None:
    if (scope := _scope.get()) is not None and scope.canceled:
        raise Canceled


def sleep(seconds: float) -> None:
    """Sleep like `time.sleep`, but raise Canceled as soon as the current scope is canceled."""
    if (scope := _scope.get()) is None:
        time.sleep(seconds)
    else:
        scope.sleep(seconds)
    forget_reads()


@contextmanager
def on_cancel(callback: Callable[[], object]) -> Iterator[None]:
    """Call `callback`, which must be idempotent, if the current scope is canceled before or during the `with` block."""
    if (scope := _scope.get()) is None:
        yield
    else:
        with scope.on_cancel(callback):
            yield
