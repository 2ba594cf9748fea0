"""The build backend (PEP 517) of cloudless. It bundles the console's terminal and then calls setuptools."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

from setuptools import build_meta
from setuptools.build_meta import *  # noqa: F403 (the remaining hooks are unchanged)
from terminal_bundle import update_bundle


def _with_bundle(hook: Callable[..., str]) -> Callable[..., str]:
    @wraps(hook)
    def build(*arguments: Any, **options: Any) -> str:
        update_bundle()
        return hook(*arguments, **options)

    return build


build_editable = _with_bundle(build_meta.build_editable)
build_sdist = _with_bundle(build_meta.build_sdist)
build_wheel = _with_bundle(build_meta.build_wheel)
