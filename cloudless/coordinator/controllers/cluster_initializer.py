"""Create the cluster record, which contains the cluster ID and the initial feature level.

The scheduler settings of a new cluster are stored with it, so an upgrade or a restore never changes them.
"""

from __future__ import annotations

from collections.abc import Callable

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, SchedulerRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.scheduling.settings import DEFAULT_BALANCE
from cloudless.ports import Clock, IdGenerator


class ClusterRecordController:
    """Leader controller that writes the cluster record once, when the first leader is elected.

    `find_cluster_id` returns the cluster ID from the existing certificates, or an empty string if there are none.
    `level` is the initial feature level, which corresponds to the leader's version. `common_ports_freed` is true
    if the cluster was installed on the uncommon ports.
    """

    RETRY_DELAY_S = 0.2

    def __init__(
        self,
        own_id: str,
        replica: Replica,
        clock: Clock,
        ids: IdGenerator,
        find_cluster_id: Callable[[], str] = lambda: "",
        level: str = "",
        common_ports_freed: bool = False,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._clock = clock
        self._ids = ids
        self._find_cluster_id = find_cluster_id
        self._level = level
        self._common_ports_freed = common_ports_freed

    async def run(self, term: int, committer: Committer) -> None:
        while self._replica.machine.cluster is None and keys.CLUSTER not in self._replica.machine.quarantined:
            cluster_id = self._find_cluster_id() or self._ids.new()
            record = ClusterRecord(
                id=cluster_id,
                created_at_ms=self._clock.wall_ms(),
                created_by=self._own_id,
                feature_level=self._level,
                common_ports_freed=self._common_ports_freed,
            )
            puts = (PutRecord(keys.CLUSTER, record), *self._plan_scheduler_settings())
            change = Change(
                puts=puts,
                preconditions=tuple(Precondition(put.key, 0) for put in puts),
                reason=f"create the cluster record for the new cluster with ID {record.id}",
            )
            if await commit_changes(committer, self._replica, (change,)):
                await self._clock.sleep(self.RETRY_DELAY_S)

    def _plan_scheduler_settings(self) -> list[PutRecord]:
        if self._replica.machine.mod_revision(keys.SCHEDULER) > 0:
            return []
        return [PutRecord(keys.SCHEDULER, SchedulerRecord(pack=0, balance=DEFAULT_BALANCE))]
