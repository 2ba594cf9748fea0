"""Check whether this coordinator can connect to an agent's advertised address.

Logs, exec sessions and usage are requested at that address, and the clients of the node's tasks connect to it. Without
this check, an agent that can only make outgoing connections would appear healthy. The result is sent in heartbeat
acknowledgments, so that the agent can log it and include it in its node's status.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.core.cluster.seeds.addresses import split_address

CONNECT_TIMEOUT_S = 3.0
RETRY_INTERVAL_S = 30.0
CONCURRENT_PROBES_MAX = 32


async def probe_address(address: str) -> str:
    """Try to connect to `address`, and return an error message or an empty string on success."""
    try:
        host, port = split_address(address)
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port)
    except TimeoutError:
        return f"{address} does not respond"
    except (OSError, ValueError) as error:
        return f"{address}: {getattr(error, 'strerror', '') or error}"
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()
    return ""


class ReachabilityProber:
    """Probes the addresses of the agents that are connected to this coordinator.

    Probing is disabled if `probe` is None.
    """

    def __init__(self, probe: Callable[[str], Awaitable[str]] | None = probe_address) -> None:
        self._probe = probe
        self._semaphore = asyncio.Semaphore(CONCURRENT_PROBES_MAX)

    async def watch(self, session: AgentSession, address: str) -> None:
        """Probe an agent's address until a connection succeeds or the session closes.

        The session is woken whenever the result changes.
        """
        while self._probe is not None and not session.closed:
            async with self._semaphore:
                error = await self._probe(address)
            if error != session.connect_error:
                session.connect_error = error
                session.status_due = True
                session.wake.set()
            if not error:
                return
            await asyncio.sleep(RETRY_INTERVAL_S)
