"""Fail each write of an operation in turn. The writes are found by counting them in a run without a failure."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import Any

import pytest

_SYSTEM_CALLS = ("fsync", "rename", "replace", "mkdir", "rmdir", "unlink", "symlink")


class Killed(BaseException):
    """The process has been killed, so it completes no further write."""


class Fault(Enum):
    ONE_ERROR = "one error"
    FULL_DISK = "full disk"
    """The write and all later ones fail."""
    KILL = "kill"


class FailingWrites:
    """Intercepts the system calls that change files, and the functions that `watch` adds.

    Writes to the paths for which `is_volatile` is true neither count nor fail.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, is_volatile: Callable[[str], bool] = lambda _: False) -> None:
        self._monkeypatch = monkeypatch
        self._is_volatile = is_volatile
        self._plan: tuple[int, Fault] | None = None
        self.count = 0
        for name in _SYSTEM_CALLS:
            self.watch(os, name)
        self.watch(os, "open", is_write=lambda path, flags, *_: bool(flags & os.O_CREAT))

    def watch(
        self,
        owner: Any,
        name: str,
        *,
        is_write: Callable[..., bool] = lambda *_: True,
        error: Exception | None = None,
    ) -> None:
        """Treat the calls of a function as writes. They fail with `error`, or by default with ENOSPC."""
        function = getattr(owner, name)

        def call(*arguments: Any, **named: Any) -> Any:
            if self._plan is not None and is_write(*arguments):
                self._record(*self._plan, arguments[0] if arguments else "", error)
            return function(*arguments, **named)

        self._monkeypatch.setattr(owner, name, call)

    def count_writes(self, operation: Callable[[], object]) -> int:
        with self.fail(0, Fault.ONE_ERROR):
            operation()
        return self.count

    @contextmanager
    def fail(self, number: int, fault: Fault) -> Iterator[None]:
        """Fail a write of the block, where the first has the number 1. A kill ends the block."""
        self._plan, self.count = (number, fault), 0
        try:
            yield
        except Killed:
            pass
        finally:
            self._plan = None
        assert self.count >= number, "the operation ended before the write"

    def _record(self, number: int, fault: Fault, target: object, error: Exception | None) -> None:
        if fault is Fault.KILL and self.count >= number:
            raise Killed
        path = os.readlink(f"/proc/self/fd/{target}") if isinstance(target, int) else str(target)
        if self._is_volatile(path):
            return
        self.count += 1
        if self.count == number and fault is Fault.KILL:
            raise Killed
        if self.count == number or (self.count > number and fault is Fault.FULL_DISK):
            raise error or OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
