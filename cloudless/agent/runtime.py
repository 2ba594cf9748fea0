"""Start the agent, run it until it receives a stop signal, and shut it down.

By default, tasks keep running after the agent exits, unless the whole host is shutting down. The data directory is
locked before anything is read from it. The components are built in `components` and started in `startup`.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from loguru import logger

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.host.hardware import detect_capacity
from cloudless.adapters.host.local_address import replace_host_name
from cloudless.adapters.host.shutdown_detection import HostState, detect_host_state
from cloudless.adapters.host.systemd_notify import extend_timeout, take_notify_socket
from cloudless.agent.components import Components
from cloudless.agent.config import AgentLimits, choose_limits
from cloudless.agent.credentials import obtain_credentials
from cloudless.agent.startup import list_loops, start_components
from cloudless.agent.state.data_dir_lock import lock_data_dir
from cloudless.agent.state.migration import migrate_data_dir
from cloudless.settings import AgentSettings

A = TypeVar("A")
STOP_EXTENSION_S = 30.0
"""How long systemd waits after each progress report during a shutdown of the host, before it kills the agent."""
LOOPS_STOP_S = 3.0
"""A canceled loop may wait for Docker to remove a helper container. The rest of the shutdown continues without it."""


async def run_agent(
    settings: AgentSettings, limits: AgentLimits | None = None, before_cleanup: Callable[[], None] = lambda: None
) -> None:
    """Run the agent until it receives SIGTERM or SIGINT. `before_cleanup` is called when only its cleanup remains.

    Raises StartupError. Any other exception is a bug, and tasks keep running in that case too.
    """
    limits = limits or choose_limits(detect_capacity(settings.data_dir).memory_mb)
    notify_socket = take_notify_socket()
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with AsyncExitStack() as stack:
        stack.callback(os.close, lock_data_dir(settings.data_dir))
        await asyncio.to_thread(migrate_data_dir, settings.data_dir)
        if settings.advertises_host_name:
            address = await replace_host_name(settings.advertise_address, settings.coordinators)
            settings = replace(settings, advertise_address=address)
        credentials = (
            await _run_unless_stopped(stop, obtain_credentials(settings, SystemClock())) if settings.tls else None
        )
        if stop.is_set():
            return
        agent = Components(settings, limits, credentials, stack)
        await start_components(agent)
        await _run_until(stop, agent, notify_socket, stop_tasks=settings.stop_tasks_on_exit)
        agent.runner.detach()
        await agent.network.close(tear_down=settings.stop_tasks_on_exit)
        before_cleanup()


async def _run_unless_stopped(stop: asyncio.Event, work: Coroutine[Any, Any, A]) -> A | None:
    """Run a coroutine and return its result, or cancel it and return None if the `stop` event is set first."""
    work_task, stop_task = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await asyncio.wait([work_task, stop_task], return_when=asyncio.FIRST_COMPLETED)
    stop_task.cancel()
    if work_task.done():
        return work_task.result()
    work_task.cancel()
    await asyncio.wait([work_task])
    return None


async def _run_until(stop: asyncio.Event, agent: Components, notify_socket: str, *, stop_tasks: bool) -> None:
    """Run the agent's loops until `stop` is set. If a loop fails, its exception is raised.

    If the tasks must stop, the loops keep running until then, so that the cluster receives the final task status.
    """
    work = [asyncio.create_task(loop) for loop in (*list_loops(agent), stop.wait())]
    try:
        done, _ = await asyncio.wait(work, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
        await _prepare_exit(agent, notify_socket, stop_tasks=stop_tasks)
    finally:
        for task in work:
            task.cancel()
        await asyncio.wait([asyncio.gather(*work, return_exceptions=True)], timeout=LOOPS_STOP_S)


async def _prepare_exit(agent: Components, notify_socket: str, *, stop_tasks: bool) -> None:
    host = await asyncio.to_thread(detect_host_state)
    if host in (HostState.REBOOTING, HostState.POWERING_OFF):
        logger.info("the host is {}; tasks will be taken out of service and stopped", host.value)
        report_progress = partial(extend_timeout, notify_socket, STOP_EXTENSION_S)
        await agent.build_host_shutdown(report_progress).run(reboot=host is HostState.REBOOTING)
        return
    logger.info("shutting down; tasks {}", "will be stopped" if stop_tasks else "will keep running")
    if stop_tasks:
        agent.runner.suspend_starts()
        agent.runner.probes.close()
        await agent.runner.stopper.stop_all()
    elif host is HostState.RUNNING:
        await agent.node.announce_restart(agent.links)
