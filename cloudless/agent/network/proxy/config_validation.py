"""Validate the desired proxy configuration with Caddy before loading it.

Caddy rejects the whole configuration if a single route or certificate is invalid, so invalid items are excluded.
Validation can also fail because of insufficient memory or disk space, which looks the same. Rejected items are
therefore validated again with exponential backoff. Items that the running Caddy already serves are never excluded.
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

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.adapters.caddy.process import validate_config
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.core.backoff import compute_backoff
from cloudless.core.network.proxy.caddy_config_snippets import ProxyPorts
from cloudless.core.network.proxy.config import build_apps
from cloudless.core.network.proxy.served_routes import Item, describe_item, disable_rejected
from cloudless.errors import HostNotReady
from cloudless.etcd.progress import create_line_reporter

T = TypeVar("T")
_ANY_PORTS = ProxyPorts(http=80, https=443, names=53)
_ERRORS_SHOWN_MAX = 3
_BACKOFF_INITIAL_S = 2.0
_BACKOFF_MAX_S = 120.0


class PlanValidator:
    """Validates proxy plans with the Caddy binary and tracks the rejected items.

    Methods raise HostNotReady and OSError.
    """

    def __init__(self, home: ProxyDirectory) -> None:
        self._home = home
        self._binary: Path | None = None
        self._rejected: list[tuple[Item, str]] = []
        self._failures = 1
        self._retry_at_s = 0.0

    async def get_binary(self) -> Path:
        if self._binary is None or not self._binary.exists():
            self._binary = await _run_in_daemon_thread(lambda: _find_binary(self._home))
        return self._binary

    def use_binary(self, binary: Path | None) -> None:
        """With None, the binary is looked up again."""
        self._binary = binary

    def is_due(self, plan: tuple[Item, ...]) -> bool:
        """Return whether it is time to revalidate the configuration items that Caddy rejected."""
        return time.monotonic() >= self._retry_at_s and any(item in plan for item, _ in self._rejected)

    async def check(self, plan: tuple[Item, ...], loaded: tuple[Item, ...] = ()) -> tuple[Item, ...]:
        """Validate the proxy's routes and certificates with Caddy, and return the routes and certificates that Caddy
        accepts.

        `loaded` contains the items that the running Caddy has already accepted.
        """
        previous = [item for item, _ in self._rejected]
        still_rejected = (
            [] if self.is_due(plan) else [(item, reason) for item, reason in self._rejected if item in plan]
        )
        skipped = [item for item, _ in still_rejected]
        rejected = await self._find_rejected([item for item in plan if item not in skipped])
        if rejected and (error := await self._validate([])):
            raise HostNotReady(
                f"Caddy ({self._binary}) rejects even an empty configuration: {error}", hint="set CLOUDLESS_CADDY_BIN"
            )
        if rejected := [(item, reason) for item, reason in rejected if item not in loaded]:
            has_new = any(item not in previous for item, _ in rejected)
            self._failures = 1 if has_new else self._failures + 1
            self._retry_at_s = time.monotonic() + compute_backoff(self._failures, _BACKOFF_INITIAL_S, _BACKOFF_MAX_S)
        self._rejected = still_rejected + rejected
        return disable_rejected(plan, [item for item, _ in self._rejected])

    def describe(self, plan: tuple[Item, ...]) -> str:
        messages = [
            f"Caddy rejected {describe_item(item)}: {reason}" for item, reason in self._rejected if item in plan
        ]
        return (
            "; ".join(
                [
                    *messages[:_ERRORS_SHOWN_MAX],
                    "the proxy is running, but without the rejected configuration",
                ]
            )
            if messages
            else ""
        )

    async def _find_rejected(self, items: list[Item]) -> list[tuple[Item, str]]:
        error = await self._validate(items) if items else ""
        if not error:
            return []
        if len(items) == 1:
            return [(items[0], error)]
        half = len(items) // 2
        return await self._find_rejected(items[:half]) + await self._find_rejected(items[half:])

    async def _validate(self, items: list[Item]) -> str:
        binary = await self.get_binary()
        return await _run_in_daemon_thread(lambda: validate_config(binary, self._home, build_apps(items, _ANY_PORTS)))


def _find_binary(home: ProxyDirectory) -> Path:
    return find_caddy(report=create_line_reporter(logger.info), failed_version=home.load_failed_version())


async def _run_in_daemon_thread(work: Callable[[], T]) -> T:
    """Run a blocking function in a daemon thread and return its result.

    Unlike `asyncio.to_thread`, this function does not make a stopping agent wait for a download to finish.
    """
    result: Future[T] = Future()

    def run() -> None:
        try:
            result.set_result(work())
        except Exception as error:  # re-raised in the awaiting coroutine
            result.set_exception(error)

    result.set_running_or_notify_cancel()
    threading.Thread(target=run, name="caddy", daemon=True).start()
    return await asyncio.wrap_future(result)
