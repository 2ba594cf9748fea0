"""End a stopping agent whose cleanup is blocked, for example by a hung Docker engine or by a thread that copies files.

Such an exit is like a crash, so the next agent completes the cleanup. Waiting would leave the node unmanaged.
"""

from __future__ import annotations

import os
import threading

from loguru import logger

CLEANUP_TIMEOUT_S = 5.0


class ExitDeadline:
    def __init__(self) -> None:
        self._timer = threading.Timer(CLEANUP_TIMEOUT_S, _exit_now)
        self._timer.daemon = True

    def start(self) -> None:
        self._timer.start()

    def cancel(self) -> None:
        self._timer.cancel()


def _exit_now() -> None:
    logger.warning("exiting because the cleanup took over {:g} s; the next start completes it", CLEANUP_TIMEOUT_S)
    os._exit(0)
