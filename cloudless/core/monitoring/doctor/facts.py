"""Data classes for the facts that the diagnostic rules evaluate.

The CLI collects the facts. Any value may be missing, because a failing component cannot answer every query. None, ""
and -1 mean "unknown", and no rule treats an unknown value as either healthy or unhealthy. A failed query is also
recorded as a fact, in the `error` field.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import date

from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.model import NodeNetwork
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.loss_report import LossReport
from cloudless.core.network.requests.path_times import PathTime


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreFacts:
    """The status that an etcd member reports about itself.

    `quota_bytes` and `leader_id` are 0 if the value is unknown or there is none.
    """

    member_id: int = 0
    cluster_id: int = 0
    version: str = ""
    size_bytes: int = 0
    in_use_bytes: int = 0
    quota_bytes: int = 0
    leader_id: int = 0
    raft_term: int = 0
    raft_index: int = 0
    applied_index: int = 0
    learner: bool = False
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberFacts:
    """An entry in the etcd member list.

    `answers` is whether the member's Raft address accepts connections, or None if it was not probed. `health` is the
    status that the autopilot reports (`core.cluster.membership.member_status`), or "" if it was not queried.
    """

    id: int
    name: str = ""
    peer_urls: tuple[str, ...] = ()
    learner: bool = False
    started: bool = True
    raft_leader: bool = False
    answers: bool | None = None
    health: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskFacts:
    """The capacity and write latency of a file system.

    `fsync_p99_ms` is the latency of a durable 4 KiB write, or 0 if it was not measured.
    """

    path: str = ""
    free_bytes: int = -1
    total_bytes: int = -1
    free_inodes: int = -1
    total_inodes: int = -1
    fsync_p50_ms: float = 0.0
    fsync_p99_ms: float = 0.0
    writable: bool | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorFacts:
    """The result of querying the coordinator at `address`.

    `error` is the reason why the query failed. `foreign` means that a server other than a coordinator responded, and
    `denied` means that the coordinator rejected the caller. `listed` means that the user specified the address.

    `clock_offset_s` is the coordinator's wall clock minus the local clock, accurate to `clock_uncertainty_s`.
    `etcd_verdict` is the result of the etcd version check: "ok", "warn", "degraded", "refused" or "".
    """

    address: str
    error: str = ""
    foreign: bool = False
    denied: bool = False
    listed: bool = True
    id: str = ""
    version: str = ""
    feature_level: str = ""
    etcd_version: str = ""
    etcd_verdict: str = ""
    etcd_reason: str = ""
    phase: str = ""
    waiting_for: str = ""
    health: str = ""
    staleness_s: float = 0.0
    leader_id: str = ""
    term: int = 0
    cluster_id: str = ""
    etcd_cluster_id: int = 0
    revision: int = 0
    digest: str = ""
    digest_revision: int = 0
    linked: tuple[str, ...] = ()
    known: tuple[str, ...] = ()
    ailments: tuple[tuple[str, str], ...] = ()
    quarantine: tuple[tuple[str, str], ...] = ()
    nodes_total: int = 0
    nodes_ready: int = 0
    nodes_cordoned: int = 0
    workloads_total: int = 0
    members: tuple[MemberFacts, ...] = ()
    store: StoreFacts | None = None
    store_error: str = ""
    disk: DiskFacts | None = None
    profile: str = ""
    clock_offset_s: float | None = None
    clock_uncertainty_s: float = 0.0
    etcd_phase: str = ""
    etcd_restarts: int = 0
    etcd_last_exit: str = ""
    etcd_last_words: str = ""
    quota_hours_left: float = -1.0
    refuses_writes: str = ""
    hygiene: str = ""
    open_files_max: int = 0
    set_aside: tuple[tuple[str, str], ...] = ()
    self_restarts: int = 0
    self_restart_reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFacts:
    """A host name whose certificate has a problem.

    `usable` is true if a certificate that has not expired is being served.
    """

    host: str
    problem: str
    hint: str = ""
    usable: bool = False
    expired: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNetworkFacts:
    """The network status that a node's agent reports.

    `on_loopback` is true if the node belongs to a single-host cluster. `host` is the node's advertised address without
    the port.
    """

    id: str
    network: NodeNetwork
    on_loopback: bool = False
    host: str = ""
    has_docker: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadPortFacts:
    """A port that a workload declares.

    `workload` has the form namespace/name. `host_port` and `published` are 0 if they are not set.
    """

    workload: str
    name: str
    protocol: str = "tcp"
    host_port: int = 0
    published: int = 0
    is_left_open: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class PortConflictFacts:
    """A task whose `hostPort` is a port that cloudless needs on the task's node. `workload` is namespace/name."""

    task_id: str
    workload: str
    node_id: str
    number: int
    purpose: str


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeFacts:
    """A volume on the disk of a node."""

    name: str
    node_id: str
    has_backup: bool = False
    has_backup_elsewhere: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeLoadFacts:
    node_id: str
    tasks: int
    tasks_after: int
    memory_used_percent: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class BalanceFacts:
    """The commands that would relieve the overloaded nodes, and their predicted effect."""

    overloaded_node_ids: tuple[str, ...] = ()
    nodes: tuple[NodeLoadFacts, ...] = ()
    commands: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SlowRouteFacts:
    """A coordinator's diagnosis of a slow route. `problem_id` is empty if the route has no warning."""

    route: str
    problem_id: str = ""
    message: str = ""
    fix: str = ""
    paths: tuple[PathTime, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The facts collected from all queried coordinators.

    - `problems` is the list of problems that the most up-to-date coordinator reports.
    - `problems_omitted` is the number of further problems that the coordinator did not send.
    - `problems_complete` means that the list makes `problem_rules.FALLBACK_FINDINGS` unnecessary.
    - `elections` is the number of recent leader elections, or -1 if it is unknown. Elections that replaced a leader
      that has left the cluster are not counted.
    - `namesakes` lists the node IDs with which a second agent recently tried to connect, each with its event message.
    - `nodes_unlimited` lists the nodes that cannot enforce memory limits, each with the reason.
    - `agents` lists the agent version of each node.
    - `nodes_away` lists the nodes that are offline or still enrolling, each with its phase.
    - `losses` has a what-if report for each reachable node, and `losses_error` is the reason why the analysis failed.
    - `slow_route_gaps` lists the reasons why `slow_routes` may be incomplete.
    """

    coordinators: tuple[CoordinatorFacts, ...] = ()
    problems: tuple[ClusterProblem, ...] = ()
    problems_omitted: int = 0
    problems_complete: bool = False
    today: date | None = None
    elections: int = -1
    elections_within_s: float = 0.0
    certificates: tuple[CertificateFacts, ...] = ()
    namesakes: tuple[tuple[str, str], ...] = ()
    nodes_unlimited: tuple[tuple[str, str], ...] = ()
    agents: tuple[tuple[str, str], ...] = ()
    nodes_away: tuple[tuple[str, str], ...] = ()
    networks: tuple[NodeNetworkFacts, ...] = ()
    workload_ports: tuple[WorkloadPortFacts, ...] = ()
    port_conflicts: tuple[PortConflictFacts, ...] = ()
    volumes: tuple[VolumeFacts, ...] = ()
    losses: tuple[LossReport, ...] = ()
    losses_error: str = ""
    slow_routes: tuple[SlowRouteFacts, ...] = ()
    slow_route_gaps: tuple[str, ...] = ()
    balance: BalanceFacts | None = None

    @property
    def answering(self) -> tuple[CoordinatorFacts, ...]:
        return tuple(coordinator for coordinator in self.coordinators if not coordinator.error)

    @property
    def feature_level(self) -> str:
        """The cluster's feature level, as reported by the most up-to-date coordinator. The value is "" if no
        coordinator reports a level.
        """
        reporting = [coordinator for coordinator in self.answering if coordinator.feature_level]
        return (
            max(reporting, key=lambda coordinator: (coordinator.revision, coordinator.id)).feature_level
            if reporting
            else ""
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class DataDirFacts:
    """The result of inspecting a coordinator's data directory directly on disk.

    IDs are hexadecimal strings, or "" if they are unknown. `state` is derived from the marker file and the write-ahead
    log. It is fresh, forming, present, lost, foreign, or "" if they are unreadable. `owner` is the process that holds
    the directory lock. `orphan_pid` is the PID of an etcd process that uses the directory. `expected_id` is the ID of
    the node that the directory should belong to.
    """

    path: str
    exists: bool = True
    error: str = ""
    state: str = ""
    marker_error: str = ""
    node_id: str = ""
    expected_id: str = ""
    member_id: str = ""
    cluster_id: str = ""
    last_etcd_version: str = ""
    etcd_version: str = ""
    owner: str = ""
    orphan_pid: int = 0
    shortfall: str = ""
    doubt: str = ""
    mode: int = 0o700
    owned_by: str = ""
    asides: tuple[tuple[str, int], ...] = ()
    strays: tuple[str, ...] = ()
    log_last_words: str = ""
    removed: bool = False
    db_bytes: int = -1
    wal_bytes: int = -1
    loose: tuple[str, ...] = ()
    disk: DiskFacts = field(default_factory=DiskFacts)


@dataclass(frozen=True, slots=True, kw_only=True)
class PortFacts:
    """A port that the new node needs. `taken_by` describes the process that uses the port, or is "" if it is free."""

    purpose: str
    address: str
    taken_by: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts:
    """The facts collected about the local host.

    -1 and None mean "unknown". `role` is the service that is to be installed: "coordinator", "agent" or "".

    `stores` holds the status of each local etcd member, queried directly and keyed by data directory. `node_id` and
    `version` describe the new node, and `founds` is whether it may bootstrap a cluster instead of joining one.
    `identity_fault` is the reason why the node would have no identity. `memory_unlimited` is the reason why an agent on
    this host could not enforce memory limits. `address_changes` is keyed by the IDs of the installed services.
    """

    role: str = ""
    memory_bytes: int = -1
    memory_free_bytes: int = -1
    memory_limit_bytes: int = -1
    cpus: float = -1.0
    swap_used_bytes: int = -1
    open_files_max: int = -1
    hostname: str = ""
    address_changes: tuple[tuple[str, AddressChange], ...] = ()
    clock_synchronised: bool | None = None
    etcd_path: str = ""
    etcd_version: str = ""
    etcd_verdict: str = ""
    etcd_reason: str = ""
    etcd_missing: str = ""
    settings_problems: tuple[str, ...] = ()
    ports: tuple[PortFacts, ...] = ()
    disk: DiskFacts | None = None
    names_unresolved: tuple[str, ...] = ()
    advertises_loopback: tuple[str, ...] = ()
    orphans: tuple[tuple[int, str], ...] = ()
    stores: tuple[tuple[str, StoreFacts], ...] = ()
    node_id: str = ""
    version: str = ""
    founds: bool = False
    identity_fault: str = ""
    memory_unlimited: str = ""
    firewall_cures: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """All facts collected for a diagnosis. A field is None if that part was not inspected."""

    cluster: ClusterFacts | None = None
    host: HostFacts | None = None
    datadir: DataDirFacts | None = None
