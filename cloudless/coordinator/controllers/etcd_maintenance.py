"""Compact and defragment etcd periodically. This controller runs on the leader.

Maintenance runs periodically, and more often while free space is low. `cluster.etcd_maintenance` implements the steps.
"""

from __future__ import annotations

from loguru import logger

from cloudless.coordinator.cluster.etcd_maintenance.compaction import EtcdMaintenance
from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.cluster.etcd_maintenance import EtcdMaintenanceStep
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

PERIOD_S = 30.0
LOW_SPACE_PERIOD_S = 3.0
STEP_DELAY_S = 2.0


class EtcdMaintenanceController:
    """Leader controller that runs store maintenance, more often while free space is low."""

    INITIAL_DELAY_S = 5.0

    def __init__(self, maintenance: EtcdMaintenance, quota: QuotaMonitor, clock: Clock) -> None:
        self._maintenance = maintenance
        self._quota = quota
        self._clock = clock

    async def run(self, term: int, committer: Committer) -> None:
        delay_s = self.INITIAL_DELAY_S
        while True:
            await self._sleep_unless_space_low(delay_s)
            delay_s = LOW_SPACE_PERIOD_S if self._quota.under_pressure else PERIOD_S
            try:
                decision = await self._maintenance.take_step()
            except CloudlessError as error:
                logger.warning("store maintenance postponed: {}", error)
                continue
            if decision.step not in (EtcdMaintenanceStep.REST, EtcdMaintenanceStep.WAIT):
                delay_s = STEP_DELAY_S

    async def _sleep_unless_space_low(self, delay_s: float) -> None:
        """Sleep for `delay_s` seconds, but wake up early if etcd runs low on space.

        Users may then be waiting for the next maintenance step.
        """
        was_low, until_s = self._quota.under_pressure, self._clock.monotonic_s() + delay_s
        while (remaining_s := until_s - self._clock.monotonic_s()) > 0 and (was_low or not self._quota.under_pressure):
            await self._clock.sleep(min(remaining_s, LOW_SPACE_PERIOD_S))
