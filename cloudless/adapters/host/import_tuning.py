"""Reduce the memory that imported modules occupy in a coordinator or an agent."""

from __future__ import annotations

import gc
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType


@contextmanager
def compact_imports() -> Iterator[None]:
    """Free the garbage and the function annotations that the imports in the block create, and freeze the other objects.

    Python 3.14 and newer keep a second function, `__annotate__`, for each annotated function, and deleting
    `__annotations__` frees it. Classes keep their annotations, which dataclasses and `rpc.codec` read.

    This package's functions are handled after each garbage collection, so that the next imports reuse the memory. Those
    of libraries are handled at the end, because decorators such as `singledispatch` read annotations during an import.
    """
    library_functions: list[FunctionType] = []

    def on_collection(phase: str, info: dict[str, int]) -> None:
        if phase != "stop":
            return
        for function in _list_unfrozen_functions():
            if str(function.__module__).startswith("cloudless."):
                del function.__annotations__
            else:
                library_functions.append(function)
        gc.freeze()  # The next collection examines only the objects that are created from now on.

    gc.callbacks.append(on_collection)
    try:
        yield
        gc.collect()
    finally:
        gc.callbacks.remove(on_collection)
    for function in library_functions:
        del function.__annotations__


def omit_charset_detection() -> None:
    """Make `requests` assume UTF-8 if a response names no charset. Its detection library takes more than 2 MB.

    Call this before `requests` is imported.
    """
    sys.modules["charset_normalizer"] = None  # type: ignore[assignment]
    warnings.filterwarnings("ignore", "Unable to find acceptable character detection dependency")


def _list_unfrozen_functions() -> list[FunctionType]:
    return [candidate for candidate in gc.get_objects() if type(candidate) is FunctionType]
