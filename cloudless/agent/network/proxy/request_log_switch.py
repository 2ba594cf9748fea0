"""Decide whether the proxy writes the request log, from which the agent counts the requests of each route."""

from __future__ import annotations

import asyncio
import os

from loguru import logger

from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.core import feature_gates
from cloudless.core.network.proxy.request_log import REQUEST_LOG
from cloudless.core.versions import has_reached


class RequestLogSwitch:
    """Caddy rejects its whole configuration if it cannot open a log, so the log stays off until its file is usable."""

    def __init__(self, home: ProxyDirectory, *, is_enabled: bool) -> None:
        self.feature_level = ""
        self._home = home
        self._is_enabled = is_enabled
        self._is_prepared = False
        self._error = ""

    async def should_log(self) -> bool:
        if not self._is_enabled or not self._has_feature_level():
            self._is_prepared = False
        elif not self._is_prepared:
            await asyncio.to_thread(self._prepare_file)
        return self._is_prepared

    def invalidate(self) -> None:
        """Make the next call of `should_log` check the file again."""
        self._is_prepared = False

    def _has_feature_level(self) -> bool:
        if self.feature_level:
            return has_reached(self.feature_level, feature_gates.USAGE_HISTORY)
        # Until a coordinator sends the level, a restarted agent keeps the previous state, which avoids two reloads.
        return self._is_prepared or os.path.lexists(self._home.path / REQUEST_LOG)

    def _prepare_file(self) -> None:
        try:
            self._home.prepare_log(REQUEST_LOG)
            self._is_prepared, self._error = True, ""
        except OSError as error:
            if str(error) != self._error:
                logger.warning("the graphs omit this node's requests, because the proxy cannot log them: {}", error)
            self._error = str(error)
