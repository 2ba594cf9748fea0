"""Call an OIDC provider without blocking the event loop.

The calls run in dedicated threads, so a slow provider cannot delay the coordinator's disk I/O. Authlib is imported in
such a thread on first use.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Any

from cloudless.errors import Unavailable

THREADS_MAX = 4
CALL_TIMEOUT_S = 20.0
METADATA_TTL_S = 300.0


class OidcClient:
    """An asynchronous interface to `code_flow` that caches the provider's discovery document."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="oidc")
        self._metadata: dict[str, Any] = {}
        self._expires_at_s = 0.0

    async def discover(self, issuer: str) -> dict[str, Any]:
        return await self._run(lambda flow: flow.discover(issuer))

    async def start(self, issuer: str, client_id: str, redirect_uri: str) -> dict[str, Any]:
        metadata = await self._get_metadata(issuer)
        return await self._run(lambda flow: flow.start(metadata, client_id, redirect_uri))

    async def finish(
        self, issuer: str, client_id: str, secret: str, redirect_uri: str, attempt: Mapping[str, str], code: str
    ) -> dict[str, Any]:
        metadata = await self._get_metadata(issuer)
        return await self._run(lambda flow: flow.finish(metadata, client_id, secret, redirect_uri, attempt, code))

    async def _get_metadata(self, issuer: str) -> dict[str, Any]:
        if self._metadata.get("issuer") != issuer or time.monotonic() >= self._expires_at_s:
            self._metadata = await self.discover(issuer)
            self._expires_at_s = time.monotonic() + METADATA_TTL_S
        return self._metadata

    async def _run(self, call: Callable[[ModuleType], dict[str, Any]]) -> dict[str, Any]:
        def import_and_call() -> dict[str, Any]:
            from cloudless.adapters.oidc import code_flow

            return call(code_flow)

        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                return await asyncio.get_running_loop().run_in_executor(self._threads, import_and_call)
        except TimeoutError as error:
            raise Unavailable(f"the OIDC provider did not respond within {CALL_TIMEOUT_S:g} seconds") from error
