"""Protect the steps that change files from cancellation, which stops no running thread but drops a queued one."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any


async def run_to_completion(step: Coroutine[Any, Any, None]) -> None:
    """Delay a cancellation until the step has finished, so that a cleanup runs and the caller keeps its locks."""
    task = asyncio.create_task(step)
    try:
        await asyncio.shield(task)
    finally:
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait({task})
