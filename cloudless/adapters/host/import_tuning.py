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
    """Free the garbage and the function annotations that the imports in the block create, and freeze the rest.

    The work is done at each garbage collection instead of once at the end, so that later imports reuse the freed
    memory. The collector skips frozen objects, so it examines each object only once.
    """
    gc.callbacks.append(_compact)
    try:
        yield
        gc.collect()
    finally:
        gc.callbacks.remove(_compact)


def omit_charset_detection() -> None:
    """Make `requests` assume UTF-8 if a response names no charset. Its detection library takes more than 2 MB.

    Call this before `requests` is imported.
    """
    sys.modules["charset_normalizer"] = None  # type: ignore[assignment]
    warnings.filterwarnings("ignore", "Unable to find acceptable character detection dependency")


def _compact(phase: str, info: dict[str, int]) -> None:
    if phase == "stop":
        _drop_function_annotations()
        gc.freeze()


def _drop_function_annotations() -> None:
    """Drop the annotations of this package's functions, except frozen ones. Libraries may read their own annotations.

    Python 3.14 and newer keep a second function, `__annotate__`, for each annotated function. Deleting
    `__annotations__` releases it. Classes keep their annotations, which dataclasses and `rpc.codec` read.
    """
    for candidate in gc.get_objects():
        if type(candidate) is FunctionType and str(candidate.__module__).startswith("cloudless."):
            del candidate.__annotations__
