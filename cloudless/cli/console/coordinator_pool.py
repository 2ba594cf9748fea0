"""Select a coordinator for the console proxy, and fail over if another coordinator is ready first.

::

    probe /healthz of the current coordinator, twice a second while the console is in use
       ready within HEAD_START_S ──► keep it
       otherwise ──────────────────► also probe the others, and use the first one that is ready
                                        └──► abandon the previous one, unless it is ready within READY_TIMEOUT_S

A late response alone aborts nothing, because a slow coordinator cannot be distinguished from a frozen one. The only
coordinator of a cluster is therefore never abandoned. A killed process is detected through its closed connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

PROBE_PERIOD_S = 0.5
HEAD_START_S = 0.8
READY_TIMEOUT_S = 10.0
ADDRESSES_MAX = 32

Probe = Callable[[str], Awaitable[bool | None]]
"""A health check for an address, which returns True if ready, False if not ready, or None if there is no response."""


@dataclass(slots=True)
class FailoverEvents:
    """The events that abort the pending requests to one coordinator. An event is renewed after it has been set."""

    replaced: asyncio.Event = field(default_factory=asyncio.Event)
    """Another coordinator has become the current one."""
    abandoned: asyncio.Event = field(default_factory=asyncio.Event)
    """The coordinator has not recovered since it was replaced."""

    def set_replaced(self) -> None:
        self.replaced.set()
        self.replaced = asyncio.Event()

    def set_abandoned(self) -> None:
        self.set_replaced()
        self.abandoned.set()
        self.abandoned = asyncio.Event()


class CoordinatorPool:
    """The HTTP addresses of all coordinators, and the address that is currently in use."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._events: dict[str, FailoverEvents] = {}
        self._current = ""
        self._has_addresses = asyncio.Event()
        self._recovery_checks: dict[str, asyncio.Task[None]] = {}

    @property
    def current(self) -> str:
        """Return the address of the current coordinator, or "" if no coordinator is known yet."""
        return self._current

    def update_addresses(self, addresses: list[str]) -> None:
        """Update the pool with the coordinator addresses that the cluster reports.

        Addresses that are no longer reported are moved to the end instead of being removed.
        """
        known = [*addresses, *(address for address in self._events if address not in addresses)]
        self._events = {address: self._events.get(address) or FailoverEvents() for address in known[:ADDRESSES_MAX]}
        if known and self._current not in self._events:
            self._current = known[0]
            self._has_addresses.set()

    async def wait_for_addresses(self) -> None:
        """Wait for at most `READY_TIMEOUT_S` until a coordinator is known. The page can open before that."""
        with suppress(TimeoutError):
            async with asyncio.timeout(READY_TIMEOUT_S):
                await self._has_addresses.wait()

    def in_order(self) -> list[str]:
        """Return all coordinator addresses, starting with the current coordinator."""
        names = list(self._events)
        position = names.index(self._current) if self._current in names else 0
        return [*names[position:], *names[:position]]

    def get_events(self, address: str) -> FailoverEvents:
        return self._events.setdefault(address, FailoverEvents())

    def switch(self, previous: str, replacement: str) -> None:
        """Send future requests to `replacement`, unless the pool has already left `previous`."""
        if previous != self._current or replacement == previous:
            return
        self._current = replacement
        self.get_events(previous).set_replaced()
        if check := self._recovery_checks.pop(replacement, None):
            check.cancel()
        self._recovery_checks[previous] = asyncio.create_task(self._abandon_unless_ready(previous))

    async def watch(self, needed: Callable[[], bool]) -> None:
        """Check the current coordinator periodically while `needed` returns true. Runs until it is canceled."""
        try:
            while True:
                if self._current and needed():
                    address = self._current
                    self.switch(address, await self._select_coordinator())
                await asyncio.sleep(PROBE_PERIOD_S)
        finally:
            for check in self._recovery_checks.values():
                check.cancel()

    async def _select_coordinator(self) -> str:
        """Return the first coordinator that is ready. Without a quorum, none is, so return one that responds."""
        order = self.in_order()
        responsive: set[str] = set()
        checks = [
            asyncio.create_task(self._wait_until_ready(address, responsive, HEAD_START_S if position else 0))
            for position, address in enumerate(order)
        ]
        try:
            await asyncio.wait(checks, timeout=READY_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
            ready = [check.result() for check in checks if check.done()]
        finally:
            for check in checks:
                check.cancel()
        return (ready or [address for address in order if address in responsive] or order)[0]

    async def _abandon_unless_ready(self, address: str) -> None:
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                await self._wait_until_ready(address, set())
        except TimeoutError:
            self.get_events(address).set_abandoned()

    async def _wait_until_ready(self, address: str, responsive: set[str], delay_s: float = 0) -> str:
        """Return `address` once its coordinator is ready. If it responds earlier, add it to `responsive`."""
        await asyncio.sleep(delay_s)
        while not (is_ready := await self._probe(address)):
            if is_ready is not None:
                responsive.add(address)
            await asyncio.sleep(PROBE_PERIOD_S)
        return address
