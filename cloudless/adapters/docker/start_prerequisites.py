"""Wait until the Docker engine is ready and the image is available, so that a container can be created.

Both waits can be long, and both are interrupted if the task is stopped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineUnavailableError
from cloudless.adapters.docker.images.image_puller import ProgressCallback
from cloudless.core.model import Instance
from cloudless.errors import TemporaryError

ENGINE_WAIT_S = 60.0
"""How long a start waits for an unavailable engine before it fails."""
SLOW_START_MAX_S = 300.0


async def wait_for_engine(engine: Engine, report: ProgressCallback, stopped: asyncio.Event) -> None:
    """Wait up to `ENGINE_WAIT_S` for the Docker engine to respond. The engine may still be down when this returns."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + ENGINE_WAIT_S
    # Probe the engine instead of using its cached state, because a failed start uses up an attempt.
    while not await engine.probe() and loop.time() < deadline_s and not stopped.is_set():
        report(f"waiting: {engine.connection_error}")
        with suppress(TimeoutError):
            async with asyncio.timeout(engine.limits.retry_s):
                await stopped.wait()


async def resume_while_slow(
    engine: Engine, start: Callable[[], Awaitable[Instance]], stopped: asyncio.Event, needs_result: Callable[[], bool]
) -> Instance:
    """Repeat an idempotent start after a timeout. A new attempt would discard the work that the engine has done.

    While `needs_result` is true, even a stopped task waits. Its volume must not leave the node before a late start.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + SLOW_START_MAX_S
    while True:
        try:
            return await start()
        except EngineUnavailableError:
            await asyncio.sleep(engine.limits.retry_s)
            is_over = stopped.is_set() or loop.time() >= deadline_s
            if (is_over and not needs_result()) or not await engine.is_listening():
                raise


async def fetch_image(ensure: Coroutine[Any, Any, None], stopped: asyncio.Event) -> None:
    """Fetch a task's image and wait until it is available on this node.

    Raises TemporaryError if the task is stopped in the meantime, and ImageMissing if the image cannot be obtained.
    """
    fetching = asyncio.create_task(ensure)
    stopping = asyncio.create_task(stopped.wait())
    try:
        await asyncio.wait({fetching, stopping}, return_when=asyncio.FIRST_COMPLETED)
        if not fetching.done():
            raise TemporaryError("the task was stopped while its image was being pulled")
        await fetching
    finally:
        fetching.cancel()
        stopping.cancel()
