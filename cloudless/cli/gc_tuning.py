"""Garbage collector tuning for short-lived CLI commands.

Most objects that a command allocates belong to its imported modules and never become garbage. The CLI therefore delays
the first collection and skips the collection at exit.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

_DEFAULT_THRESHOLDS = gc.get_threshold()
_OBJECTS_BETWEEN_COLLECTIONS = 300_000
"""Collection threshold, set higher than the number of objects that the imports of a typical command allocate."""


@contextmanager
def delay_garbage_collection() -> Iterator[None]:
    """Make garbage collection less frequent for a short-lived command.

    The `with` block must span the whole life of the process.

    The default thresholds are restored after the first collection.
    """
    gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
    gc.callbacks.append(_on_collection)
    try:
        yield
    finally:
        gc.freeze()  # Python does not collect frozen objects, so the process exits without a collection.
        restore_default_gc()


def restore_default_gc() -> None:
    """Restore Python's default garbage collection thresholds, which long-running servers use."""
    gc.set_threshold(*_DEFAULT_THRESHOLDS)
    if _on_collection in gc.callbacks:
        gc.callbacks.remove(_on_collection)


def _on_collection(phase: str, info: dict[str, int]) -> None:
    restore_default_gc()
