"""Wait for what a container needs before it can be made: an engine that answers, and its image.

Both may take long; a task that is stopped meanwhile waits for neither.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.images import Say
from cloudless.errors import Temporary

ENGINE_WAIT_S = 60.0
"""A start waits so long for an engine that is away before it counts as failed."""


async def until_engine_answers(engine: Engine, say: Say, stopped: asyncio.Event) -> None:
    """Wait a while for an engine that is away. It may be away still when this returns."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + ENGINE_WAIT_S
    # Asked, not only remembered: a start that fails costs an attempt.
    while not await engine.probe() and loop.time() < deadline_s and not stopped.is_set():
        say(f"waits: {engine.fault}")
        with suppress(TimeoutError):
            async with asyncio.timeout(engine.limits.retry_s):
                await stopped.wait()


async def fetch_image(ensure: Coroutine[Any, Any, None], stopped: asyncio.Event) -> None:
    """Have the image at hand. Raises Temporary if the task is stopped meanwhile, ImageMissing if it cannot be had."""
    fetching = asyncio.create_task(ensure)
    stopping = asyncio.create_task(stopped.wait())
    try:
        await asyncio.wait({fetching, stopping}, return_when=asyncio.FIRST_COMPLETED)
        if not fetching.done():
            raise Temporary("stopped while its image was being fetched")
        await fetching
    finally:
        fetching.cancel()
        stopping.cancel()
