"""Records that describe the cluster's identity, its coordinators and the leader election."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class SkippedPeriod(Evolving):
    """The time between a restored state and the resumption of the cluster. States from that time never expire."""

    after_ms: int
    before_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRecord(Record):
    """The cluster's identity, which the first leader writes once.

    `id` is a random identifier for users and agents, and differs from etcd's own cluster ID. `feature_level` is the
    minor version, such as "1.4", whose features may be used (see `core.versions`). It can only increase.
    `common_ports_freed` means that all coordinators must use the uncommon ports (`core.cluster.seeds.common_ports`). It
    is never reset. `automation_paused` is set in a cluster that was restored from a backup target. Until an admin
    resets it, the cluster runs no schedules, backups, pruning or heartbeats, because the original cluster may still
    exist. `restored_from` is the name of that target, and `restored_state_at_ms` is the time of the backup. No task
    starts while the cluster is still `recovering` its artifacts and volumes. A `drill` stays paused and isolates its
    tasks.
    """

    id: str
    created_at_ms: int = 0
    created_by: str = ""
    feature_level: str = ""
    common_ports_freed: bool = False
    automation_paused: bool = False
    recovering: bool = False
    restored_from: str = ""
    restored_state_at_ms: int = 0
    drill: bool = False
    resumed_at_ms: int = 0
    skipped_periods: tuple[SkippedPeriod, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorRecord(Record):
    """The addresses and version of a running coordinator.

    The record is attached to the coordinator's session lease, so it is deleted when the coordinator stops. Each address
    is the `host:port` at which other hosts can reach the coordinator. `member_id` is the ID of the etcd member that the
    coordinator supervises.
    """

    id: str
    api_address: str = ""
    http_address: str = ""
    metrics_address: str = ""
    raft_address: str = ""
    member_id: int = 0
    version: str = ""
    etcd_version: str = ""
    pid: int = 0
    started_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderRecord(Record):
    """A coordinator's entry in the election queue.

    The entry with the lowest create revision belongs to the leader, and that revision is the leader's term.
    """

    coordinator_id: str
    campaigned_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Suspicion(Record):
    """A coordinator's report that it has lost contact with the leader of `term`.

    The leader is deposed when a majority of the coordinators report this.
    """

    coordinator_id: str
    term: int
