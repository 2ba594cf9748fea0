"""Restart the coordinator in place by re-executing the current process.

The PID, arguments and settings stay the same, so no external supervisor is needed. etcd is a separate process that
keeps running, and the new process adopts it as it would after a crash. The restart history is passed in an environment
variable.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import NoReturn

from cloudless.errors import Unavailable

RESTARTS_ENV_VAR = "_CLOUDLESS_RESTARTS"
SHUTDOWN_TIMEOUT_S = 20.0
"""Seconds allowed for a graceful shutdown before a restart is forced, because part of the process is hanging."""


@dataclass(frozen=True, slots=True)
class RestartHistory:
    """The self-restart history of this process.

    It consists of the total number of restarts, the number of restarts without a healthy period in between, and the
    reason for the last restart.
    """

    total: int = 0
    in_a_row: int = 0
    reason: str = ""

    def with_restart(self, reason: str) -> RestartHistory:
        return RestartHistory(self.total + 1, self.in_a_row + 1, reason)


class RestartRequired(Unavailable):
    """The coordinator is hanging and must restart itself."""

    code = "starts-anew"

    def __init__(self, restarts: RestartHistory) -> None:
        self.restarts = restarts
        super().__init__(f"this coordinator is restarting itself: {restarts.reason}")


def read_restarts(environ: Mapping[str, str]) -> RestartHistory:
    """Read the restart history from the environment.

    The history is empty if the process was started externally.
    """
    try:
        return RestartHistory(**json.loads(environ[RESTARTS_ENV_VAR]))
    except (KeyError, TypeError, ValueError):
        return RestartHistory()


def restart_process(restarts: RestartHistory) -> NoReturn:
    """Re-execute this process. The function can be called from any thread.

    If the exec fails, the process exits so that its supervisor can restart it.
    """
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError, ValueError):
            if int(name) > 2:
                os.set_inheritable(int(name), False)
    arguments = [sys.executable, *sys.orig_argv[1:]]
    try:
        os.execve(sys.executable, arguments, {**os.environ, RESTARTS_ENV_VAR: json.dumps(asdict(restarts))})
    except OSError as error:  # for example, an upgrade has removed this Python interpreter
        os.write(2, f"this coordinator is hanging and cannot restart itself: {error}\n".encode())
        os._exit(1)


def schedule_restart(seconds: float, restarts: RestartHistory) -> None:
    """Schedule a forced restart after `seconds`. The restart happens even if the event loop is blocked."""
    timer = threading.Timer(seconds, restart_process, [restarts])
    timer.daemon = True
    timer.start()
