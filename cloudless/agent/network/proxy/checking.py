"""Have Caddy check a plan before it is loaded: it refuses a whole configuration for one bad route or certificate.

A check can also fail for want of memory or disk, which looks the same. So no refusal is final: it is checked again
after growing pauses. And what the running Caddy serves is never set aside.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import TypeVar

from loguru import logger

from cloudless.adapters.caddy.home import Home
from cloudless.adapters.caddy.process import find_objection
from cloudless.core.network.proxy.config import build_apps
from cloudless.core.network.proxy.plan import Item, name_item, set_aside
from cloudless.core.network.proxy.terms import ProxyPorts
from cloudless.errors import HostNotReady

T = TypeVar("T")
_ANY_PORTS = ProxyPorts(http=80, https=443, names=53)
_TOLD_MAX = 3
_AGAIN_FIRST_S = 2.0
_AGAIN_MAX_S = 120.0


class Checker:
    """Has the program, and remembers what it has refused. Its methods raise HostNotReady and OSError."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._binary: Path | None = None
        self._refused: list[tuple[Item, str]] = []
        self._pause_s = _AGAIN_FIRST_S
        self._again_at_s = 0.0

    async def get_binary(self) -> Path:
        if self._binary is None or not self._binary.exists():
            self._binary = await _in_background(_find_binary)
        return self._binary

    def is_due(self, plan: tuple[Item, ...]) -> bool:
        """Return whether it is time to check again what of the plan was refused."""
        return time.monotonic() >= self._again_at_s and any(item in plan for item, _ in self._refused)

    async def check(self, plan: tuple[Item, ...], loaded: tuple[Item, ...] = ()) -> tuple[Item, ...]:
        """Return what can be served of the plan. `loaded` is what the running Caddy has taken."""
        before = [item for item, _ in self._refused]
        standing = [] if self.is_due(plan) else [(item, why) for item, why in self._refused if item in plan]
        known = [item for item, _ in standing]
        found = await self._find_refused([item for item in plan if item not in known])
        if found and (objection := await self._ask([])):
            raise HostNotReady(f"{self._binary} takes no configuration: {objection}", hint="set CLOUDLESS_CADDY_BIN")
        if found := [(item, why) for item, why in found if item not in loaded]:
            is_news = any(item not in before for item, _ in found)
            self._pause_s = _AGAIN_FIRST_S if is_news else min(2 * self._pause_s, _AGAIN_MAX_S)
            self._again_at_s = time.monotonic() + self._pause_s
        self._refused = standing + found
        return set_aside(plan, [item for item, _ in self._refused])

    def describe(self, plan: tuple[Item, ...]) -> str:
        told = [f"Caddy refuses {name_item(item)}: {why}" for item, why in self._refused if item in plan]
        return "; ".join([*told[:_TOLD_MAX], "all else is served"]) if told else ""

    async def _find_refused(self, items: list[Item]) -> list[tuple[Item, str]]:
        objection = await self._ask(items) if items else ""
        if not objection:
            return []
        if len(items) == 1:
            return [(items[0], objection)]
        half = len(items) // 2
        return await self._find_refused(items[:half]) + await self._find_refused(items[half:])

    async def _ask(self, items: list[Item]) -> str:
        binary = await self.get_binary()
        return await _in_background(lambda: find_objection(binary, self._home, build_apps(items, _ANY_PORTS)))


def _find_binary() -> Path:
    from cloudless.adapters.caddy.find import find_caddy
    from etcd.progress import report_lines

    return find_caddy(report=report_lines(logger.info))


async def _in_background(work: Callable[[], T]) -> T:
    """Unlike `to_thread`, it does not keep an agent that stops waiting for a download."""
    result: Future[T] = Future()

    def run() -> None:
        try:
            result.set_result(work())
        except Exception as error:  # raised where it is awaited
            result.set_exception(error)

    result.set_running_or_notify_cancel()
    threading.Thread(target=run, name="caddy", daemon=True).start()
    return await asyncio.wrap_future(result)
