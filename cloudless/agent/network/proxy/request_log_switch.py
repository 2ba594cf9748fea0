"""Decide whether the proxy writes the request log."""

from __future__ import annotations

import asyncio

from loguru import logger

from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.core.network.proxy.request_log import REQUEST_LOG
from cloudless.core.network.proxy.served_routes import RequestLogging


class RequestLogSwitch:
    """Caddy rejects its whole configuration if it cannot open a log, so the log stays off until its file is usable."""

    def __init__(self, home: ProxyDirectory, *, is_enabled: bool) -> None:
        self._home = home
        self._is_enabled = is_enabled
        self._is_prepared = False
        self._has_deleted = False
        self._error = ""

    async def plan_logging(self) -> RequestLogging | None:
        if self._is_enabled and not self._is_prepared:
            await asyncio.to_thread(self._prepare_files)
        return RequestLogging() if self._is_prepared else None

    async def delete_unwanted_files(self, *, is_obsolete: bool = False) -> None:
        """Delete the log if it is obsolete or turned off. Call this when Caddy has stopped writing it."""
        if (is_obsolete or not self._is_enabled) and not self._has_deleted:
            self._has_deleted, self._is_prepared = True, False
            await asyncio.to_thread(self._delete_files)

    def explain_off(self) -> str:
        """Return the reason and the fix if the switch keeps the log off, or ""."""
        if not self._is_enabled:
            return "CLOUDLESS_PROXY_REQUEST_LOG is false; remove that setting and restart the agent to log them"
        return f"it cannot write {self._home.path / REQUEST_LOG}; the agent's log has the error" if self._error else ""

    def invalidate(self) -> None:
        """Make the next call of `plan_logging` check the file again."""
        self._is_prepared = False

    def _prepare_files(self) -> None:
        try:
            self._home.prepare_log(REQUEST_LOG)
            self._is_prepared, self._has_deleted, self._error = True, False, ""
        except OSError as error:
            if str(error) != self._error:
                logger.warning("the graphs omit this node's requests, because the proxy cannot log them: {}", error)
            self._error = str(error)

    def _delete_files(self) -> None:
        log = self._home.path / REQUEST_LOG
        try:
            for path in log.parent.glob(f"{log.stem}*{log.suffix}*"):
                path.unlink(missing_ok=True)
        except OSError as error:
            logger.warning("cannot delete the proxy's request log: {}", error)
