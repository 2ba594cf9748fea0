"""When Python looks for garbage in a command: rarely, and not at its end.

Most of what a command makes are its modules, and these are never garbage.
"""

from __future__ import annotations

import atexit
import gc
from collections.abc import Iterator
from contextlib import contextmanager

_USUAL = gc.get_threshold()
_OBJECTS_BETWEEN_COLLECTIONS = 100_000
"""More than the modules of an everyday command have."""


@contextmanager
def collecting_rarely() -> Iterator[None]:
    """Run the block, which is all that the process does. One that comes to a collection goes on as usual."""
    gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
    gc.callbacks.append(_on_collection)
    atexit.register(gc.freeze)  # what is frozen Python does not take apart before it exits
    try:
        yield
    finally:
        collect_as_usual()


def collect_as_usual() -> None:
    """Go back to Python's own rule, as a server does."""
    gc.set_threshold(*_USUAL)
    if _on_collection in gc.callbacks:
        gc.callbacks.remove(_on_collection)


def _on_collection(phase: str, info: dict[str, int]) -> None:
    collect_as_usual()
