"""Use pidfds to signal task processes and wait for them to exit. Each process is verified first, in case its PID has
been reused.
"""

from __future__ import annotations

import asyncio
import os
import signal

from cloudless.adapters.host.descriptors import open_pidfd, signal_pidfd
from cloudless.adapters.process.attempt_directory import State


def open_shim(state: State) -> int | None:
    """Return a pidfd for the shim, or None if the shim has exited."""
    try:
        pidfd = open_pidfd(state.shim_pid)
    except ProcessLookupError:
        return None
    # The pidfd now pins the process, so verify that it is still the recorded process.
    if state.is_shim_running():
        return pidfd
    os.close(pidfd)
    return None


def open_command(state: State) -> int | None:
    """Return a pidfd for the task's command, or None if the command has exited."""
    try:
        pidfd = open_pidfd(state.pid)
    except ProcessLookupError:
        return None
    if state.is_command_running():
        return pidfd
    os.close(pidfd)
    return None


def signal_shim(state: State, number: signal.Signals) -> bool:
    """Send a signal to the shim. Return False if the shim has exited."""
    pidfd = open_shim(state)
    if pidfd is None:
        return False
    try:
        signal_pidfd(pidfd, number)
    except ProcessLookupError:
        return False
    finally:
        os.close(pidfd)
    return True


async def wait_until_readable(*handles: int, timeout_s: float | None = None) -> None:
    """Wait until one of the descriptors is readable or the timeout expires.

    A pidfd becomes readable when its process exits.
    """
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()
    for handle in handles:
        loop.add_reader(handle, ended.cancel)
    try:
        await asyncio.wait({ended}, timeout=timeout_s)
    finally:
        for handle in handles:
            loop.remove_reader(handle)
