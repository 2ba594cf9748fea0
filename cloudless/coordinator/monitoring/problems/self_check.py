"""Check this coordinator's disk, etcd member, certificate, clock, address, controllers and local agent."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cloudless.adapters.address_watch import AddressWatch
from cloudless.adapters.etcd_process.supervisor import MemberState
from cloudless.adapters.host.disk_stats import DiskSpace, measure_space
from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.coordinator.cluster.peers.problem_exchange import RETENTION_S, ProblemExchange
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.core.identity.certificate_renewal import Validity
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.coordinator_checks import (
    ETCD_RESTARTS_WINDOW_S,
    FAILURES_MIN,
    Measurements,
    check_coordinator,
)
from cloudless.errors import HostNotReady
from cloudless.ports import Clock

CHECK_PERIOD_S = 2.0


@dataclass(slots=True, kw_only=True)
class SelfCheck:
    """Publishes its results through `exchange`, and never writes to etcd."""

    own_id: str
    data_dir: Path
    clock: Clock
    exchange: ProblemExchange
    quota: QuotaMonitor
    backoff: FailureBackoff
    get_member: Callable[[], MemberState]
    find_certificate: Callable[[], Validity | None]
    list_access_problems: Callable[[], list[ClusterProblem]] = list
    addresses: AddressWatch | None = None
    find_agent_obstacle: Callable[[], HostNotReady | None] = lambda: None
    _restart_totals: deque[tuple[float, int]] = field(default_factory=deque)
    _failures: Mapping[str, str] = field(default_factory=dict)
    _failed_at_s: float = 0.0

    async def run(self) -> None:
        while True:
            await self.check()
            await self.clock.sleep(CHECK_PERIOD_S)

    async def check(self) -> None:
        try:
            space = await asyncio.to_thread(measure_space, self.data_dir)
        except OSError:  # etcd fails too, which is a problem of its own.
            space = DiskSpace(0, 0, 0, 0)
        if self.addresses is not None:
            await asyncio.to_thread(self.addresses.record)
        obstacle = await asyncio.to_thread(self.find_agent_obstacle)
        member, now_s = self.get_member(), self.clock.monotonic_s()
        measured = Measurements(
            coordinator_id=self.own_id,
            free_bytes=space.free_bytes,
            total_bytes=space.total_bytes,
            free_inodes=space.free_inodes,
            total_inodes=space.total_inodes,
            etcd_used_bytes=self.quota.in_use_bytes,
            etcd_quota_bytes=self.quota.quota_bytes,
            quota_hours_left=self.quota.hours_left,
            etcd_restarts=self._count_recent_restarts(member.restarts - member.requested_restarts, now_s),
            etcd_last_exit=member.last_exit,
            certificate=self.find_certificate(),
            clock_skew=self.exchange.clocks.describe_skew(now_s),
            address_change=self.addresses.find_change() if self.addresses else None,
            failures=self._list_failures(now_s),
            agent_obstacle=obstacle.message if obstacle else "",
            agent_fix=f"On host {self.own_id}, {obstacle.hint}." if obstacle else "",
        )
        self.exchange.publish([*check_coordinator(measured, self.clock.wall_ms()), *self.list_access_problems()])

    def _count_recent_restarts(self, total: int, now_s: float) -> int:
        self._restart_totals.append((now_s, total))
        while now_s - self._restart_totals[0][0] > ETCD_RESTARTS_WINDOW_S:
            self._restart_totals.popleft()
        return total - self._restart_totals[0][1]

    def _list_failures(self, now_s: float) -> Mapping[str, str]:
        """An election resets the failures, so they are retained until the next leader has had time to repeat them."""
        if failures := self.backoff.list_repeated(FAILURES_MIN):
            self._failures, self._failed_at_s = failures, now_s
        return self._failures if now_s - self._failed_at_s < RETENTION_S else {}
