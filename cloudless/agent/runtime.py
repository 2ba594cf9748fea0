"""An agent from start to stop: put the parts together, keep them running, leave the tasks running behind.

The data directory is locked before anything is read. `components` has the parts.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import Any, TypeVar

from loguru import logger

from cloudless.adapters.host.hardware import detect_capacity
from cloudless.adapters.host.local_address import replace_host_name
from cloudless.adapters.system import SystemClock
from cloudless.agent.components import Components
from cloudless.agent.config import AgentLimits, fit_limits
from cloudless.agent.credentials import obtain_credentials
from cloudless.agent.state.lock import lock_data_dir
from cloudless.settings import AgentSettings

A = TypeVar("A")


async def run_agent(settings: AgentSettings, limits: AgentLimits | None = None) -> None:
    """Run until SIGTERM or SIGINT. Raises StartupError; any other error is a bug, and tasks survive that too."""
    limits = limits or fit_limits(detect_capacity(settings.data_dir).memory_mb)
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with AsyncExitStack() as stack:
        stack.callback(os.close, lock_data_dir(settings.data_dir))
        if settings.advertises_host_name:
            address = await replace_host_name(settings.advertise_address, settings.coordinators)
            settings = replace(settings, advertise_address=address)
        credentials = await _unless(stop, obtain_credentials(settings, SystemClock())) if settings.tls else None
        if stop.is_set():
            return
        agent = Components(settings, limits, credentials, stack)
        await agent.open()
        await _run_until(stop, agent, end_tasks=settings.stop_tasks_on_exit)
        agent.runner.leave()
        await agent.network.leave(take_down=settings.stop_tasks_on_exit)


async def _unless(stop: asyncio.Event, work: Coroutine[Any, Any, A]) -> A | None:
    """Return what `work` comes to, None if `stop` is set first."""
    doing, stopped = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await asyncio.wait([doing, stopped], return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    if doing.done():
        return doing.result()
    doing.cancel()
    await asyncio.wait([doing])
    return None


async def _run_until(stop: asyncio.Event, agent: Components, *, end_tasks: bool) -> None:
    """Run the agent until `stop` is set, or raise what broke.

    With `end_tasks` the sessions go on until the tasks have ended, so that the cluster hears of it.
    """
    work = [asyncio.create_task(loop) for loop in (*agent.loops(), stop.wait())]
    try:
        done, _ = await asyncio.wait(work, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
        logger.info("leaving; tasks {}", "are stopped" if end_tasks else "run on")
        if end_tasks:
            await agent.runner.end_all()
        else:
            await agent.say_goodbye()
    finally:
        for task in work:
            task.cancel()
        await asyncio.gather(*work, return_exceptions=True)
