"""Report a wrong clock, an overdue certificate, a changed address and an outdated service map as node conditions.

None of these conditions affects scheduling.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cloudless.adapters.address_watch import AddressWatch
from cloudless.core.cluster.clock_comparison import CLOCK_FIX, ClockComparison
from cloudless.core.identity.certificate_renewal import Validity, overdue_at_ms
from cloudless.core.model.node_condition import (
    ADDRESS_CHANGED,
    ADDRESS_UPDATED,
    CERTIFICATE_EXPIRING,
    CLOCK_SKEW,
    SERVICE_MAP_STALE,
    NodeCondition,
)
from cloudless.ports import Clock

CHECK_PERIOD_S = 5.0
MAP_LAG_MAX_S = 120.0
ADDRESS_NOTICE_S = 86_400.0


@dataclass(slots=True)
class SelfCheck:
    clock: Clock
    find_certificate: Callable[[], Validity | None]
    find_map_lag_s: Callable[[], float]
    on_changed: Callable[[], None]
    addresses: AddressWatch | None = None
    _clocks: ClockComparison = field(default_factory=ClockComparison)
    _conditions: tuple[NodeCondition, ...] = ()
    _stale_since_ms: int = 0
    _started_s: float = field(init=False)

    def __post_init__(self) -> None:
        self._started_s = self.clock.monotonic_s()

    def record_coordinator_time(self, wall_ms: int) -> None:
        self._clocks.record(self.clock.wall_ms(), wall_ms, self.clock.monotonic_s())

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        return self._conditions

    async def run(self) -> None:
        while True:
            if self.addresses is not None:
                await asyncio.to_thread(self.addresses.record)
            await self.clock.sleep(CHECK_PERIOD_S)
            self.check()

    def check(self) -> None:
        conditions = (
            *self._check_clock(),
            *self._check_certificate(),
            *self._check_service_map(),
            *self._check_address(),
        )
        if conditions != self._conditions:
            self._conditions = conditions
            self.on_changed()

    def _check_clock(self) -> Iterator[NodeCondition]:
        """The condition has no start time, because that time would come from the wrong clock."""
        if skew := self._clocks.describe_skew(self.clock.monotonic_s()):
            message = f"the clock is {skew} the coordinators"
            yield NodeCondition(kind=CLOCK_SKEW, message=message, fix=CLOCK_FIX, warning=True)

    def _check_address(self) -> Iterator[NodeCondition]:
        change = self.addresses.find_change() if self.addresses else None
        if change and (change.needs_repair or self.clock.monotonic_s() - self._started_s < ADDRESS_NOTICE_S):
            kind = ADDRESS_CHANGED if change.needs_repair else ADDRESS_UPDATED
            yield NodeCondition(kind=kind, message=change.message, fix=change.fix, warning=True)

    def _check_certificate(self) -> Iterator[NodeCondition]:
        validity = self.find_certificate()
        if validity is not None and self.clock.wall_ms() >= overdue_at_ms(validity):
            expiry = datetime.fromtimestamp(validity.not_after_ms / 1000, UTC)
            yield NodeCondition(
                kind=CERTIFICATE_EXPIRING,
                message=f"the agent has not renewed its certificate, which is valid until {expiry:%Y-%m-%d %H:%M} UTC",
                fix="Run `journalctl -u cloudless-agent` on the node to see the cause. Check the node's clock and "
                "that the agent's data directory is writable.",
                since_ms=overdue_at_ms(validity),
                warning=True,
            )

    def _check_service_map(self) -> Iterator[NodeCondition]:
        if (lag_s := self.find_map_lag_s()) < MAP_LAG_MAX_S:
            self._stale_since_ms = 0
            return
        self._stale_since_ms = self._stale_since_ms or self.clock.wall_ms() - int(lag_s * 1000)
        yield NodeCondition(
            kind=SERVICE_MAP_STALE,
            message="changes of services and routes are not applied, so connections may go to stopped containers",
            fix="Run `journalctl -u cloudless-agent` on the node to see the cause, and restart the agent. Its services "
            "keep running.",
            since_ms=self._stale_since_ms,
            warning=True,
        )
