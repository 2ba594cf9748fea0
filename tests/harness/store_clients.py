"""Build a replica and a committer that tolerate a busy machine."""

from cloudless.coordinator.state.cluster_state_replica import Replica, ReplicaSettings
from cloudless.coordinator.state.group_commit import CommitSettings, Committer
from cloudless.ports import Clock, Store
from tests.harness.virtual_time import is_time_virtual
from tests.waiting import DEADLINE_S


def build_store_clients(store: Store, clock: Clock) -> tuple[Replica, Committer]:
    """The production timeouts apply only in virtual time, because a stall of 0.12 s makes a commit uncertain."""
    if is_time_virtual():
        return Replica(store, clock), Committer(store, clock)
    reads = ReplicaSettings(read_timeout_s=DEADLINE_S, catch_up_timeout_s=DEADLINE_S)
    commits = CommitSettings(attempt_timeout_least_s=DEADLINE_S, attempt_timeout_s=DEADLINE_S)
    return Replica(store, clock, reads), Committer(store, clock, settings=commits)
