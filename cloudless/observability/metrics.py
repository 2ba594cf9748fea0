"""Every metric there is: what a coordinator and an agent tell Prometheus, by name, kind, meaning and label values.

The only place where a metric gets its name. `registry` serves what is declared here, `manual` writes the table of it,
and tests hold the dashboards and alert rules of `compose/` against it. Labels are bounded: their values are listed, or
`bound` says why they stay few. Each declared metric has a sample at every scrape: one that nobody sets is worse than
none. Values read at a scrape come from `coordinator/sampling.py` and `agent/sampling.py`.
"""

from __future__ import annotations

from cloudless.core.model import NodePhase, RolloutPhase, TaskState
from cloudless.observability.declared import Declared, counter, gauge, histogram

COORDINATOR_PREFIX = "cloudless_coordinator_"
AGENT_PREFIX = "cloudless_agent_"

UNREPORTED = "UNREPORTED"
"""State of a task of which its agent has said nothing yet."""
NO_NODES = "no-nodes"
OTHER = "other"
MEMBERS_MAX = 16
"""So many members are told apart; etcd takes seven voters at most, and one learner at a time."""
HOSTS_MAX = 100
UNWELL_MAX = 100
"""So many workloads that are not well are told by name."""

OBSTACLES = (
    "offline",
    "enrolling",
    "draining",
    "cordoned",
    "not-starting",
    "executor",
    "ability",
    "device",
    "region",
    "zone",
    "node-selector",
    "node-affinity",
    "taint",
    "capacity",
    "host-port",
    "workload-affinity",
    "workload-anti-affinity",
    "volume",
)
"""Codes of `core.scheduling.queueing_hints.UNBLOCKED_BY`, which agents need not load."""
WRITERS = ("users", "leader")
WATCH_RESETS = ("broken", "hung", "compacted", "restored")
MEMBER_HEALTH = ("healthy", "ailing", "silent", "dead", "starting", "catching-up", "standby")
CERTIFICATES = ("own", "authority")
SERVICES = (
    "ClusterService",
    "NodeService",
    "SecretService",
    "ConfigService",
    "RegistryService",
    "CertificateService",
    "VolumeService",
    "ArtifactService",
    "WorkloadService",
    "TaskService",
    "EventService",
    "AgentService",
    "BackupService",
    "IdentityService",
    "NameService",
    "NetworkService",
    "UsageService",
    "PeerService",
    "MaintenanceService",
    OTHER,
)
REFUSALS = (
    "stale-term",
    "stale-revision",
    "sequence-gap",
    "foreign-cluster",
    "unknown-kind",
    "revoked",
    "unreadable-map",
)
SESSION_ENDS = (
    "unreachable",
    "broken",
    "silent",
    "shed",
    "refused",
    "foreign",
    "taken",
    "duplicate",
    "revoked",
    "left",
)
PROBES = tuple(f"{purpose}-{answer}" for purpose in ("liveness", "readiness") for answer in ("success", "failure"))

_TASK_STATES = (UNREPORTED, *(state.value for state in TaskState))
_FAST_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
_MEMBER = f"one per etcd member, at most {MEMBERS_MAX}"

COORDINATOR: tuple[Declared, ...] = (
    gauge(
        "info",
        "always 1; see the labels. Coordinators with different etcd_cluster_id belong to different clusters",
        label="coordinator version etcd_version cluster_id etcd_cluster_id",
        bound="one series per coordinator",
    ),
    # --- who leads ---
    gauge("is_leader", "1 while this coordinator leads"),
    gauge("term", "term of the leader this coordinator knows, 0 if none"),
    gauge("candidates", "coordinators in the election queue, leader included"),
    counter("terms_won", "times this coordinator became leader"),
    counter("leader_changes", "new terms that this coordinator saw"),
    counter("leaders_deposed", "terms this coordinator ended because a majority had lost the leader"),
    counter("fence_rejections", "writes refused because their term had ended"),
    # --- etcd's member of this coordinator; the first three by the names that operators know ---
    gauge(
        "raft_state",
        "its etcd member: 0 follower, 1 candidate (no leader known), 2 leader, 3 stopped or silent",
        unknown=3.0,
        bare=True,
    ),
    gauge("raft_applied_index", "last log index that its etcd member has applied", bare=True),
    gauge("raft_commit_index", "last log index that its etcd member knows to be committed", bare=True),
    gauge("raft_term", "raft term of etcd, not the term of the leading coordinator"),
    gauge("etcd_db_bytes", "size of the member's database file"),
    gauge("etcd_db_in_use_bytes", "part of that file in use"),
    gauge("etcd_quota_bytes", "file size at which etcd refuses writes"),
    gauge("etcd_alarms", "alarms raised by etcd members", label="alarm", values=("NOSPACE", "CORRUPT")),
    gauge(
        "quota_left_seconds",
        "seconds until the quota is used up at the present rate, -1 without growth",
        unknown=-1.0,
    ),
    gauge("writes_refused", "1 while users' writes are refused for lack of space"),
    counter("etcd_restarts", "times this coordinator restarted its etcd"),
    # --- members ---
    gauge("voters", "voters"),
    gauge("voters_healthy", "voters whose coordinator answers this one and whose etcd works"),
    gauge("quorum_spare", "healthy voters beyond a majority; at 0 the next loss stops all writes"),
    gauge("learners", "members without a vote"),
    gauge(
        "members",
        "members by health, as seen from here. ailing: its etcd does not work; silent: it does not answer; "
        "dead: it has lost its lease, too; standby: a learner kept as a spare",
        label="health",
        values=MEMBER_HEALTH,
    ),
    gauge("member_healthy", "1 while the member is healthy, as seen from here", label="member role", bound=_MEMBER),
    gauge("member_lag_entries", "log entries that the member is behind, -1 if unknown", label="member", bound=_MEMBER),
    gauge("autopilot_waits", "membership changes that the autopilot delays"),
    gauge("joins_waiting", "coordinators waiting to become members"),
    gauge("peers_linked", "other coordinators that answer this one"),
    # --- this coordinator's copy of the state ---
    gauge("state_revision", "revision of this coordinator's copy of the state"),
    gauge("state_lag_revisions", "revisions that the copy is behind its etcd member; checked every second"),
    gauge("state_entries", "entries in the copy"),
    gauge(
        "state_staleness_seconds",
        "seconds since the copy was last known to be complete, -1 before it is loaded",
        unknown=-1.0,
    ),
    histogram(
        "state_catch_up_seconds",
        "duration of a freshness check: a linearizable read, then applying up to it",
        _FAST_S,
    ),
    counter("state_resets", "times the whole state was read again"),
    counter(
        "watch_resets",
        "times the watch behind the copy was reopened. hung: it missed changes; "
        "compacted: its history is gone; restored: the store was replaced",
        label="cause",
        values=WATCH_RESETS,
    ),
    gauge("state_quarantined", "stored values that cannot be read and are ignored"),
    gauge("set_aside", "records and controllers that fail and are left out for a time, while this one leads"),
    counter("self_restarts", "times this coordinator hung and started itself anew"),
    gauge("state_listeners", "receivers of every change: controllers, agents' sessions, watches of the API"),
    # --- group commit ---
    counter("commit_transactions", "transactions with writes of users and agents"),
    counter("commit_changes", "committed changes of users and agents"),
    histogram(
        "commit_batch_changes",
        "changes per transaction",
        (1, 2, 4, 8, 16, 32, 64, 128, 256, 512),
        label="writer",
        values=WRITERS,
    ),
    histogram(
        "commit_seconds",
        "time from sending a transaction to its answer, retries included",
        _FAST_S,
        label="writer",
        values=WRITERS,
    ),
    counter("commit_unanswered", "transactions retried because no answer came in time"),
    gauge("commit_queue_length", "changes of users and agents waiting to be sent"),
    # --- API ---
    counter(
        "requests",
        "finished API calls by method and outcome: ok or an error code",
        label="method outcome",
        bound="API methods × error codes",
        recorded=True,
    ),
    histogram("request_seconds", "duration of unary API calls by service", _FAST_S, label="service", values=SERVICES),
    # --- nodes and agents ---
    gauge("agent_sessions", "agents connected here"),
    counter("heartbeats_missed", "late or missing heartbeats of agents connected here"),
    gauge("nodes", "nodes by phase", label="phase", values=tuple(phase.value for phase in NodePhase)),
    gauge("nodes_reachable", "reachable nodes"),
    gauge("nodes_silent", "reachable nodes without a heartbeat for two periods"),
    # --- workloads and tasks ---
    gauge("workloads", "workloads"),
    gauge("tasks", "tasks by the state their agent last reported", label="state", values=_TASK_STATES),
    gauge("tasks_unready", "running tasks whose readiness probe has not passed"),
    gauge("tasks_crash_looping", "tasks waiting to restart after three or more restarts in a row"),
    counter("task_restarts", "task restarts reported by agents"),
    counter("task_failures", "tasks that ended as FAILED"),
    counter("task_probe_failures", "task attempts ended by a failed liveness probe"),
    gauge(
        "tasks_unplaced",
        "tasks that fit no node, by the most frequent reason; leader only",
        label="reason",
        values=(*OBSTACLES, NO_NODES, OTHER),
    ),
    gauge(
        "workload_replicas_unwell",
        "replicas that fail, do not get ready within five minutes, or have no node; leader only",
        label="namespace workload",
        bound=f"one per workload that has such replicas, at most {UNWELL_MAX}",
    ),
    counter("placements", "task changes planned by this coordinator as leader"),
    counter("trace_spans_dropped", "trace spans lost: refused by the collector, or the queue was full"),
    histogram("planning_seconds", "duration of the leader's planning rounds", _FAST_S),
    histogram("placing_seconds", "time from the start of a round until its decisions are stored and visible", _FAST_S),
    gauge("rollouts", "rollouts by phase", label="phase", values=tuple(phase.value for phase in RolloutPhase)),
    gauge("rollout_stalled_seconds", "longest time that a running rollout has made no progress"),
    # --- backups, certificates, the process ---
    gauge("backup_age_seconds", "seconds since the last scheduled backup, -1 if there was none", unknown=-1.0),
    gauge("backup_interval_seconds", "seconds between scheduled backups, 0 if they are off"),
    gauge("backup_bytes", "size of the last scheduled backup"),
    gauge("backup_failures_in_a_row", "scheduled backups failed since the last good one"),
    gauge("backup_damaged", "1 if the last check found the newest scheduled backup damaged where it lies"),
    gauge(
        "certificate_expiry_timestamp_seconds",
        "expiry of the certificate as Unix time, 0 without TLS",
        label="certificate",
        values=CERTIFICATES,
    ),
    gauge(
        "route_certificate_expiry_timestamp_seconds",
        "expiry of the certificate that is shown for a host as Unix time; leader only",
        label="host",
        bound=f"one per host that has a certificate, at most the {HOSTS_MAX} that expire first",
    ),
    gauge(
        "route_certificates_at_risk",
        "hosts whose certificate is missing, expired, or due and not renewed yet; leader only",
    ),
    gauge("disk_free_bytes", "free space on the disk of the data directory, -1 if unknown", unknown=-1.0),
    gauge("disk_size_bytes", "size of the disk of the data directory, -1 if unknown", unknown=-1.0),
    gauge("asyncio_tasks", "tasks of the event loop"),
)

AGENT: tuple[Declared, ...] = (
    gauge("up", "1 while the agent runs", unknown=1.0),
    gauge("info", "always 1; see the labels", label="node zone region version", bound="one series per agent"),
    # --- its coordinators ---
    gauge("sessions", "open sessions by role", label="role", values=("primary", "warm")),
    counter(
        "session_ends",
        "ended sessions by cause. shed: the coordinator sent the agent away; foreign: it is of another cluster; "
        "taken: another agent of this node lives",
        label="cause",
        values=SESSION_ENDS,
    ),
    counter("reconnects", "connections to coordinators after the first two"),
    gauge("contact_lost_seconds", "seconds since the last sign of any coordinator"),
    gauge("unreached", "1 while coordinators cannot connect to the agent"),
    gauge("cordoned", "1 while the node gets no new tasks because somebody has cordoned or drained it"),
    histogram(
        "heartbeat_rtt_seconds",
        "time from a heartbeat to its acknowledgement",
        (0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0),
    ),
    counter(
        "assignments_refused",
        "assignments or coordinators refused",
        label="reason",
        values=REFUSALS,
        recorded=True,
    ),
    counter("trace_spans_dropped", "trace spans lost: refused by the collector, or the queue was full"),
    counter("reports_resent", "reports sent again for lack of an answer", recorded=True),
    gauge("reports_waiting", "task reports not yet acknowledged"),
    # --- tasks ---
    gauge("tasks", "tasks of this node by state", label="state", values=tuple(state.value for state in TaskState)),
    counter("task_starts", "task starts, restarts included"),
    counter("task_restarts", "task restarts"),
    counter("probes", "probes by purpose and result", label="result", values=(*PROBES, "unknown")),
    gauge("starts_refused", "1 while no task can start because the disk, or the journal on it, fails"),
    gauge("docker_available", "1 while containers can be started here"),
    # --- the service network ---
    gauge("service_map_lag_seconds", "age of the oldest change of the service map that is held and not applied"),
    gauge(
        "network_fault",
        "1 while a part of the service network does not work here",
        label="part",
        values=("kernel", "names", "proxy", "ports", "disk"),
    ),
    counter(
        "task_drains",
        "waits of a stop signal for other nodes, by outcome",
        label="outcome",
        values=("drained", "timeout"),
    ),
    # --- what is there, what is promised, what is used ---
    gauge("capacity_cpu_cores", "processor cores offered to tasks"),
    gauge("capacity_memory_bytes", "memory offered to tasks"),
    gauge("requested_cpu_cores", "processor cores requested by tasks that have not ended"),
    gauge("requested_memory_bytes", "memory requested by tasks that have not ended"),
    gauge("tasks_cpu_cores", "processor cores used by tasks, -1 if unknown", unknown=-1.0),
    gauge("tasks_memory_bytes", "memory used by tasks, -1 if unknown", unknown=-1.0),
    gauge("machine_cpu_cores", "processor cores used on the whole machine, -1 if unknown", unknown=-1.0),
    gauge("machine_memory_bytes", "memory used on the whole machine, -1 if unknown", unknown=-1.0),
    gauge("disk_free_bytes", "free space on the disk of the data directory, -1 if unknown", unknown=-1.0),
    gauge("disk_size_bytes", "size of the disk of the data directory, -1 if unknown", unknown=-1.0),
    # --- the process ---
    gauge(
        "certificate_expiry_timestamp_seconds",
        "expiry of the certificate as Unix time, 0 without TLS",
        label="certificate",
        values=CERTIFICATES,
    ),
    gauge("asyncio_tasks", "tasks of the event loop"),
)
