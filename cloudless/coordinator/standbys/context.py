"""The dependencies of the controller for protected volumes, for one term."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.coordinator.standbys.idle_check import IdleCheck
from cloudless.coordinator.standbys.storage_interface import StandbyStorage
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.state.cluster_view import View
from cloudless.ports import Clock


@dataclass(slots=True)
class StandbyContext:
    """`target_node_ids` are the nodes to which this leader has sent snapshots."""

    replica: Replica
    committer: Committer
    storage: StandbyStorage
    clock: Clock
    term: int
    target_node_ids: set[str] = field(default_factory=set)
    jobs: JobRunner = field(init=False)
    idle_check: IdleCheck = field(init=False)

    def __post_init__(self) -> None:
        self.jobs = JobRunner(self.replica, self.committer, self.clock)
        self.idle_check = IdleCheck(self.storage, self.jobs)

    @property
    def view(self) -> View:
        return self.replica.machine

    def build_snapshot_id(self) -> str:
        return build_snapshot_id(self.term, self.clock.monotonic_s())

    async def require_latest_term(self) -> None:
        await self.replica.require_latest_term(self.term)
