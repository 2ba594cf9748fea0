"""Record who has downloaded a volume, a backup or the cluster state."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from loguru import logger

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.plan import Change, Precondition
from cloudless.core.state import View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.common_pb2 import WriteOptions

WRITE_TIMEOUT_S = 3.0


async def record_download(access: StateAccess, kind: str, subject: str, message: str) -> None:
    """If etcd accepts no writes, the download is only logged, because users must still be able to rescue their data."""
    logger.info("{} {} ({})", current_actor() or "an anonymous caller", message, subject)

    def decide(view: View) -> WriteDecision:
        event = access.event(kind, subject, message)
        return WriteDecision(Change(puts=(event,), preconditions=(Precondition(event.key, 0),), reason=kind), {})

    with suppress(CloudlessError, TimeoutError):
        async with asyncio.timeout(WRITE_TIMEOUT_S):
            await access.write(WriteOptions(), b"", decide, None, allow_low_space=True)
