"""Free space in a full cluster store when there is no leader.

A full store grants no leases, so no leader can be elected until space is freed. The coordinator whose member is the
etcd leader performs the maintenance.
"""

from __future__ import annotations

from collections.abc import Callable

from loguru import logger

from cloudless.coordinator.cluster.etcd_maintenance.compaction import EtcdMaintenance
from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

PERIOD_S = 3.0


async def maintain_without_leader(
    maintenance: EtcdMaintenance, quota: QuotaMonitor, members: Members, has_leader: Callable[[], bool], clock: Clock
) -> None:
    """Periodically compact and defragment etcd while it is full and the coordinators have no leader."""
    while True:
        await clock.sleep(PERIOD_S)
        status = members.status
        if not quota.nospace or has_leader() or status is None or status.leader_id != status.member_id:
            continue
        try:
            await maintenance.take_step()
        except CloudlessError as error:
            logger.warning("cannot free up space in etcd while the cluster has no leader; retrying later: {}", error)
