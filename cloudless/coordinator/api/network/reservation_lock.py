"""Run `apply` requests one at a time if they reserve host names, ports or DNS aliases. Each coordinator has its own
lock.

The lock is an optimization and is not needed for correctness. Of several concurrent applies, only one commits and the
rest retry, so 100 concurrent applies would otherwise cost about 5,000 transactions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from cloudless.core.manifest import WorkloadManifest
from cloudless.core.network.external_access.endpoint_reservations import list_claims
from cloudless.errors import Unavailable


class ExposureLock:
    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def acquire(self, manifests: Iterable[WorkloadManifest], timeout_s: float) -> AsyncIterator[None]:
        """Acquire the reservation lock if any manifest reserves a host name, a port or a DNS alias.

        Raises Unavailable if the lock cannot be acquired within `timeout_s`.
        """
        if not any(claim for manifest in manifests for claim in list_claims(manifest.spec)):
            yield
            return
        try:
            async with asyncio.timeout(timeout_s):
                await self._lock.acquire()
        except TimeoutError as error:
            raise Unavailable(
                "the request timed out while waiting for earlier apply requests to finish", hint="try again in a moment"
            ) from error
        try:
            yield
        finally:
            self._lock.release()
