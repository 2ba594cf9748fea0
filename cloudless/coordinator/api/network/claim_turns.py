"""Let applies that claim hosts, ports or aliases take turns at one coordinator.

Safety does not depend on it. But of those that are decided at the same time only one is written, so a hundred at once
would cost five thousand transactions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from cloudless.core.exposure.claims import list_claims
from cloudless.core.manifest import WorkloadManifest
from cloudless.errors import Unavailable


class ClaimTurns:
    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def take(self, manifests: Iterable[WorkloadManifest], timeout_s: float) -> AsyncIterator[None]:
        """Hold the turn, if the manifests claim anything. Raises Unavailable."""
        if not any(claim for one in manifests for claim in list_claims(one.spec)):
            yield
            return
        try:
            async with asyncio.timeout(timeout_s):
                await self._lock.acquire()
        except TimeoutError as error:
            raise Unavailable("earlier applies were not written in time", hint="try again in a moment") from error
        try:
            yield
        finally:
            self._lock.release()
