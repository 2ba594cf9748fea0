"""Start and supervise the watchdog process, and send it updates. The watchdog is started only when a task has a
`stopAfter` limit or a volume fence, and is restarted if it exits.

The watchdog process (see `program`) outlives the agent. A restarted agent starts its own watchdog before it kills the
previous watchdog, so that the limits are enforced without a gap.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import select
import signal
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from functools import cached_property
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.host import procfs
from cloudless.adapters.host.process_priority import GUARD_NICENESS, set_niceness
from cloudless.adapters.watchdog.cgroup_kill import Cgroups
from cloudless.core.tasks.disconnect_timeout import TaskLimit
from cloudless.core.tasks.fence_lease import FenceDeadline

PROGRAM = Path(__file__).with_name("program.py")
PROCESS_MARKER = "cloudless-watchdog"
FENCE_PROCESS_MARKER = "cloudless-watchdog-fences"
PIPE_BYTES = 1 << 20
"""The pipe size, which fits the limits of 10,000 tasks so that the agent does not wait for the watchdog to read.

The kernel may reject this size for a user that has many pipes.
"""
SEND_TIMEOUT_S = 10.0
"""The time within which a responsive watchdog reads the data that does not fit into a smaller pipe."""
READ_POLL_S = 0.005


class _WatchdogProcess:
    """A client for the watchdog that monitors the tasks under `tasks_dir` and the containers of `agent_id`.

    `ids_dir` contains the container ID of each task, and `cgroup_scope` is the parent cgroup of the process tasks.
    """

    _marker: str
    _purpose: str

    def __init__(
        self, tasks_dir: Path, docker_host: str, agent_id: str, ids_dir: str = "", cgroup_scope: str = ""
    ) -> None:
        self._cgroup_scope = cgroup_scope
        self._ids_dir = ids_dir
        self._tasks_dir = str(tasks_dir.resolve())
        self._engine = docker_host.removeprefix("unix://")
        self._agent_id = agent_id
        self._process: subprocess.Popen[bytes] | None = None
        self._is_first = True
        self._lock = threading.Lock()

    def close(self) -> None:
        """Disconnect from the watchdog process. The watchdog keeps running until all tasks that it monitors have
        exited.
        """
        if self._process is not None and self._process.stdin is not None:
            with suppress(OSError):
                self._process.stdin.close()

    def _start(self) -> None:
        if self._process is not None:
            logger.warning("the watchdog that enforces {} has exited; restarting it", self._purpose)
            self.close()
        arguments = [self._engine, self._agent_id, self._ids_dir, self._cgroup_scope, self._marker, self._tasks_dir]
        self._process = subprocess.Popen(
            [sys.executable, "-I", "-S", str(PROGRAM), *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env={},
            start_new_session=True,
            bufsize=0,
        )
        set_niceness(self._process.pid, GUARD_NICENESS)
        assert self._process.stdin is not None
        with suppress(PermissionError):
            fcntl.fcntl(self._process.stdin, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        os.set_blocking(self._process.stdin.fileno(), False)

    def _send(self, document: dict[str, Any]) -> bool:
        assert self._process is not None
        assert self._process.stdin is not None
        line = json.dumps(document).encode() + b"\n"
        poller, deadline_s = select.poll(), time.monotonic() + SEND_TIMEOUT_S
        poller.register(self._process.stdin, select.POLLOUT)
        with suppress(OSError):
            while line and poller.poll(max(0.0, deadline_s - time.monotonic()) * 1000):
                line = line[self._process.stdin.write(line) or 0 :]
        if line:  # the watchdog is dead or frozen; the next call starts a new watchdog
            self._process.kill()
        return not line

    def _kill_previous_watchdogs(self) -> None:
        """Kill the watchdogs that previous agent processes started. Only the first call has an effect."""
        if not self._is_first:
            return
        self._is_first = False
        own_pid = self._process.pid if self._process is not None else 0
        for pid in procfs.pids():
            if pid != own_pid and procfs.argv_of(pid)[-2:] == [self._marker, self._tasks_dir]:
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)


class Watchdog(_WatchdogProcess):
    """The watchdog for `stopAfter` timeouts. `feed` blocks, so call it outside of the event loop."""

    _marker = PROCESS_MARKER
    _purpose = "`stopAfter` timeouts"
    _last_sent: tuple[float, tuple[TaskLimit, ...]] = (0.0, ())

    def feed(self, heard_s: float, limits: Sequence[TaskLimit]) -> None:
        """Send the agent's latest state to the watchdog process. The update contains the time of the last coordinator
        contact and the tasks that have a `stopAfter` limit.

        Return once the update has been written to the pipe. Raises OSError if no watchdog is running and none can be
        started.
        """
        with self._lock:
            update = (heard_s, tuple(limits))
            if self._process is None and not limits:
                self._kill_previous_watchdogs()
                return
            if self._process is None or self._process.poll() is not None:
                self._start()
                self._last_sent = (0.0, ())
            elif update == self._last_sent:
                return
            document: dict[str, Any] = {"heard_s": heard_s}
            if update[1] != self._last_sent[1]:
                document["tasks"] = {
                    limit.task_id: {k: v for k, v in asdict(limit).items() if k != "task_id"} for limit in limits
                }
            self._send(document)
            self._last_sent = update
            self._kill_previous_watchdogs()


class FenceWatchdog(_WatchdogProcess):
    """The watchdog for volume fences. It is a separate process, because its deadlines depend on a different lease."""

    _marker = FENCE_PROCESS_MARKER
    _purpose = "volume fences"

    async def send_deadlines(self, deadlines: Sequence[FenceDeadline]) -> None:
        """Replace the watchdog's deadlines. Raises OSError if no watchdog has received them."""
        if self._process is None and not deadlines:
            await asyncio.to_thread(self._kill_previous_watchdogs)
        else:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._send_deadlines, deadlines)

    async def kill(self, task_id: str) -> int | None:
        """Kill a task now, as the watchdog would at its deadline. See `Cgroups.kill` for the result."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._cgroups.kill, task_id)

    @cached_property
    def _cgroups(self) -> Cgroups:
        return Cgroups(self._ids_dir, self._cgroup_scope)

    @cached_property
    def _thread(self) -> ThreadPoolExecutor:
        """A dedicated thread, so that slow disk operations in the default pool cannot delay a renewal."""
        return ThreadPoolExecutor(1, "fence-watchdog")

    def _send_deadlines(self, deadlines: Sequence[FenceDeadline]) -> None:
        with self._lock:
            if self._process is None or self._process.poll() is not None:
                self._start()
            if (
                not self._send({"deadlines": [asdict(deadline) for deadline in deadlines]})
                or not self._wait_until_read()
            ):
                raise OSError("the process does not respond")
            self._kill_previous_watchdogs()

    def _wait_until_read(self) -> bool:
        """Wait until the pipe is empty. Until then, the watchdog could apply an expired deadline to a new attempt."""
        assert self._process is not None
        assert self._process.stdin is not None
        deadline_s = time.monotonic() + SEND_TIMEOUT_S
        while any(fcntl.ioctl(self._process.stdin, termios.FIONREAD, bytes(4))):
            if self._process.poll() is not None or time.monotonic() >= deadline_s:
                self._process.kill()  # the next call starts a new watchdog
                return False
            time.sleep(READ_POLL_S)
        return True
