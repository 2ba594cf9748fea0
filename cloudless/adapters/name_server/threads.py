"""Threads for what has to wait, so that the thread which answers from the table never does."""

from __future__ import annotations

import threading
from collections.abc import Callable


class Threads:
    """At most `count_max` at a time. Nothing is queued: who is turned away can be told so at once."""

    def __init__(self, count_max: int) -> None:
        self._free = threading.Semaphore(count_max)

    def start(self, work: Callable[..., None], *arguments: object) -> bool:
        """Begin the work; return False if there is no thread for it."""
        if not self._free.acquire(blocking=False):
            return False
        try:
            threading.Thread(target=self._run, args=(work, arguments), daemon=True).start()
        except RuntimeError:  # the machine has none left
            self._free.release()
            return False
        return True

    def _run(self, work: Callable[..., None], arguments: tuple[object, ...]) -> None:
        try:
            work(*arguments)
        finally:
            self._free.release()
