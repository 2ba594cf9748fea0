"""The declarations of all Prometheus metrics that coordinators and agents expose.

Metric names are defined only here. `metrics_registry` serves the metrics, a generator writes the reference
page, and tests validate the dashboards and alerting rules in `compose/` against the declarations. Label cardinality is
bounded: either the label values are listed, or `bound` explains the limit. Every declared metric has a sample in every
scrape, because a metric that is never set is misleading. Values that are read at scrape time come from
`coordinator/metrics_collector.py` and `agent/metrics_sampler.py`.
"""

from __future__ import annotations

from cloudless.core.model import NodePhase, RolloutPhase, TaskState
from cloudless.core.monitoring.usage_history.response_times import BUCKET_BOUNDS_MS
from cloudless.observability.metric_definition import MetricDefinition, counter, gauge, histogram
from cloudless.observability.service_labels import COORDINATOR_SERVICES

COORDINATOR_PREFIX = "cloudless_coordinator_"
AGENT_PREFIX = "cloudless_agent_"

UNREPORTED = "UNREPORTED"
"""The state label for a task that its agent has not reported yet."""
NO_NODES = "no-nodes"
OTHER = "other"
MEMBERS_MAX = 16
"""The maximum number of members with their own series. etcd has at most seven voters and one learner at a time."""
HOSTS_MAX = 100
PROBLEM_SERIES_MAX = 100
STANDBY_SERIES_MAX = 100
_STANDBY_BOUND = f"the metric has one series per volume with a standby, for at most {STANDBY_SERIES_MAX} volumes"
UNHEALTHY_WORKLOADS_MAX = 100
"""The maximum number of unhealthy workloads with their own series."""

OBSTACLES = (
    "offline",
    "enrolling",
    "draining",
    "cordoned",
    "not-starting",
    "condition",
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
    "placement-group",
    "workload-affinity",
    "workload-anti-affinity",
    "volume",
)
"""The codes in `core.scheduling.queueing_hints.UNBLOCKED_BY`, duplicated so that agents do not import that module."""
WRITERS = ("users", "leader")
WATCH_RESETS = ("broken", "hung", "compacted", "restored")
MEMBER_HEALTH = ("healthy", "ailing", "silent", "dead", "starting", "catching-up", "standby")
CERTIFICATES = ("own", "authority")
SERVICES = (*COORDINATOR_SERVICES, OTHER)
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
_MEMBER = f"the metric has one series per etcd member, for at most {MEMBERS_MAX} members"

COORDINATOR: tuple[MetricDefinition, ...] = (
    gauge(
        "info",
        "The identity and version of the coordinator. The information is in the labels, and the value is always 1. "
        "If two coordinators report different values for `etcd_cluster_id`, they belong to different clusters.",
        label="coordinator version etcd_version cluster_id etcd_cluster_id",
        bound="the metric has one series per coordinator",
    ),
    # --- leader election ---
    gauge("is_leader", "The value is 1 if this coordinator is the leader, and 0 otherwise."),
    gauge(
        "term",
        "The term number of the current leader, as seen by this coordinator. The value is 0 if there is no leader.",
    ),
    gauge("candidates", "The number of coordinators that take part in the leader election, including the leader."),
    counter("terms_won", "The number of times that this coordinator became the leader."),
    counter("leader_changes", "The number of leader changes that this coordinator observed."),
    counter(
        "leaders_deposed",
        "The number of times that this coordinator forced the leader to step down because a majority of the "
        "coordinators could not reach the leader.",
    ),
    counter(
        "fence_rejections",
        "The number of etcd writes that were rejected because this coordinator was no longer the leader.",
    ),
    # --- the local etcd member; the first three metrics use the names that operators already know ---
    gauge(
        "raft_state",
        "The Raft state of the local etcd member. The value is 0 for a follower, 1 for a candidate (no known "
        "leader), 2 for the leader, and 3 if the member is stopped or unresponsive.",
        unknown=3.0,
        bare=True,
    ),
    gauge(
        "raft_applied_index", "The index of the last Raft log entry that the local etcd member has applied.", bare=True
    ),
    gauge(
        "raft_commit_index",
        "The index of the last committed Raft log entry, as seen by the local etcd member.",
        bare=True,
    ),
    gauge(
        "raft_term",
        "The current etcd Raft term. It is separate from the term of the coordinators' leader election.",
    ),
    gauge("etcd_db_bytes", "The size of the local etcd member's database file."),
    gauge("etcd_db_in_use_bytes", "The number of bytes that are in use in the etcd database file."),
    gauge("etcd_quota_bytes", "The etcd storage quota. When the database file reaches this size, etcd rejects writes."),
    gauge(
        "etcd_alarms",
        "The number of active alarms that etcd members have raised.",
        label="alarm",
        values=("NOSPACE", "CORRUPT"),
    ),
    gauge(
        "quota_left_seconds",
        "The estimated time until the etcd database reaches its storage quota at the current growth rate. The value "
        "is -1 if the database is not growing.",
        unknown=-1.0,
    ),
    gauge(
        "writes_refused", "The value is 1 while the cluster rejects user changes because etcd is low on storage space."
    ),
    counter("etcd_restarts", "The number of times that this coordinator restarted its etcd member."),
    # --- members ---
    gauge("voters", "The number of voting etcd members."),
    gauge("voters_healthy", "The number of voting etcd members that are healthy and reachable from this coordinator."),
    gauge(
        "quorum_spare",
        "The number of voting etcd members that can fail without losing quorum. At 0, the next member failure "
        "blocks all writes.",
    ),
    gauge("learners", "The number of non-voting etcd members."),
    gauge(
        "members",
        "The number of etcd members by health state, as seen by this coordinator. States include `ailing` (the etcd "
        "process is not working), `silent` (unresponsive), `dead` (unresponsive, with an expired lease) and "
        "`standby` (a spare non-voting member).",
        label="health",
        values=MEMBER_HEALTH,
    ),
    gauge(
        "member_healthy",
        "The value is 1 if this coordinator considers the etcd member healthy.",
        label="member role",
        bound=_MEMBER,
    ),
    gauge(
        "member_lag_entries",
        "The replication lag of the etcd member in Raft log entries, or -1 if the lag is unknown.",
        label="member",
        bound=_MEMBER,
    ),
    gauge(
        "autopilot_waits",
        "The number of postponed automatic changes to the etcd cluster membership.",
    ),
    gauge("joins_waiting", "The number of coordinators that are waiting to join the cluster."),
    gauge("peers_linked", "The number of other coordinators that are connected to this coordinator."),
    # --- the state replica (this coordinator's in-memory copy of the cluster state) ---
    gauge("state_revision", "The store revision of this coordinator's in-memory copy of the cluster state."),
    gauge(
        "state_lag_revisions",
        "The number of revisions by which the in-memory cluster state lags behind the local etcd member. The "
        "lag is measured every second.",
    ),
    gauge("state_entries", "The number of entries in the in-memory cluster state."),
    gauge(
        "state_staleness_seconds",
        "The time since the coordinator last confirmed that its in-memory cluster state is up to date. The value is "
        "-1 if the state has not been loaded yet.",
        unknown=-1.0,
    ),
    histogram(
        "state_catch_up_seconds",
        "The time taken to sync the coordinator's in-memory cluster state with etcd, including a linearizable read "
        "of the current revision.",
        _FAST_S,
    ),
    counter("state_resets", "The number of times that the entire cluster state was reloaded from etcd."),
    counter(
        "watch_resets",
        "The number of etcd watch restarts, by cause: `hung` (the watch missed changes), `compacted` (the required "
        "revision was compacted) or `restored` (the etcd data was replaced).",
        label="cause",
        values=WATCH_RESETS,
    ),
    gauge("state_quarantined", "The number of etcd values that the coordinator ignores because it cannot decode them."),
    gauge(
        "set_aside",
        "The number of records and controllers that the leader is temporarily skipping after an error. Only the "
        "leader reports this metric.",
    ),
    counter(
        "self_restarts",
        "The number of times that this coordinator restarted automatically because it was unresponsive.",
    ),
    gauge(
        "state_listeners",
        "The number of subscribers to cluster state changes, including controllers, agent sessions and API watches.",
    ),
    # --- group commit ---
    counter("commit_transactions", "The number of etcd transactions that contained writes from users or agents."),
    counter("commit_changes", "The number of changes from users and agents that were committed to etcd."),
    histogram(
        "commit_batch_changes",
        "The number of changes per etcd transaction. The coordinator batches changes from users and agents into "
        "shared transactions.",
        (1, 2, 4, 8, 16, 32, 64, 128, 256, 512),
        label="writer",
        values=WRITERS,
    ),
    histogram(
        "commit_seconds",
        "The time from sending an etcd transaction to receiving its response, including retries.",
        _FAST_S,
        label="writer",
        values=WRITERS,
    ),
    counter("commit_unanswered", "The number of etcd transactions that were retried after a timeout."),
    gauge("commit_queue_length", "The number of changes from users and agents that are waiting to be sent to etcd."),
    # --- API ---
    counter(
        "requests",
        "The number of completed API calls by method and outcome. The outcome is `ok` or an error code.",
        label="method outcome",
        bound="the metric has one series for each combination of API method and outcome",
        recorded=True,
    ),
    histogram(
        "request_seconds",
        "The duration of unary API calls by service, except for the long poll `GetRollout`.",
        _FAST_S,
        label="service",
        values=SERVICES,
    ),
    # --- nodes and agents ---
    gauge("agent_sessions", "The number of agents that are connected to this coordinator."),
    counter(
        "heartbeats_missed",
        "The number of late or missing heartbeats from agents that are connected to this coordinator.",
    ),
    gauge(
        "nodes",
        "The number of nodes in each lifecycle phase.",
        label="phase",
        values=tuple(phase.value for phase in NodePhase),
    ),
    gauge("nodes_reachable", "The number of reachable nodes."),
    gauge("nodes_silent", "The number of nodes that have missed two heartbeats but are still considered reachable."),
    # --- workloads and tasks ---
    gauge("workloads", "The number of workloads in the cluster."),
    gauge(
        "tasks",
        "The number of tasks in each state, as last reported by their agents.",
        label="state",
        values=_TASK_STATES,
    ),
    gauge("tasks_unready", "The number of running tasks that have not passed their readiness probe."),
    gauge(
        "tasks_crash_looping",
        "The number of tasks in a crash loop. These tasks have restarted at least three times in a row and are "
        "waiting to restart again.",
    ),
    counter("task_restarts", "The number of task restarts that agents reported."),
    counter("task_failures", "The number of tasks that ended in the FAILED state."),
    counter("task_probe_failures", "The number of times that a task was stopped because its liveness probe failed."),
    gauge(
        "tasks_unplaced",
        "The number of unschedulable tasks, by reason. Each task is counted under the reason that excluded the most "
        "nodes. Only the leader reports this metric.",
        label="reason",
        values=(*OBSTACLES, NO_NODES, OTHER),
    ),
    gauge(
        "problems",
        "The number of problems that `cloudless status` lists, by kind and severity.",
        label="kind severity",
        bound=f"the metric has one series per kind and severity, for at most {PROBLEM_SERIES_MAX} combinations",
    ),
    gauge(
        "problem_active",
        "The value is 1 for each problem that `cloudless status` lists. The subject is the affected object.",
        label="kind severity subject",
        bound=f"the metric has one series per problem, for at most {PROBLEM_SERIES_MAX} problems",
    ),
    gauge(
        "workload_replicas_unwell",
        "The number of unhealthy replicas. A replica is unhealthy if it is failing, is still not ready after five "
        "minutes, or cannot be scheduled. Only the leader reports this metric.",
        label="namespace workload",
        bound="the metric has one series per workload with unhealthy replicas, for at most "
        f"{UNHEALTHY_WORKLOADS_MAX} workloads",
    ),
    counter(
        "placements",
        "The number of task changes, such as starts and stops, that this coordinator planned as the leader.",
    ),
    counter(
        "trace_spans_dropped",
        "The number of trace spans that were dropped because the collector rejected them or the queue was full.",
    ),
    histogram(
        "planning_seconds",
        "The duration of each scheduling pass, in which the leader decides which tasks to start and stop.",
        _FAST_S,
    ),
    histogram(
        "placing_seconds",
        "The time that the leader takes to plan task changes and commit them to etcd. The measurement ends when the "
        "changes are visible in the cluster state.",
        _FAST_S,
    ),
    gauge(
        "rollouts",
        "The number of rollouts in each phase.",
        label="phase",
        values=tuple(phase.value for phase in RolloutPhase),
    ),
    gauge("rollout_stalled_seconds", "The longest time that any active rollout has gone without making progress."),
    # --- protected volumes ---
    gauge(
        "volume_standby_ready",
        "The value is 1 if the volume's standby is complete, working and within its lag limit.",
        label="namespace volume",
        bound=_STANDBY_BOUND,
    ),
    gauge(
        "volume_standby_lag_seconds",
        "The time from the standby's data to the volume's last possible write, or -1 without a complete standby.",
        label="namespace volume",
        bound=_STANDBY_BOUND,
    ),
    gauge("volume_failovers_unacknowledged", "The number of volume failovers that no user has acknowledged."),
    # --- backups, certificates, the process ---
    gauge(
        "backup_age_seconds",
        "The time since the last scheduled backup, or -1 if there has been no backup yet.",
        unknown=-1.0,
    ),
    gauge("backup_interval_seconds", "The interval between scheduled backups, or 0 if they are disabled."),
    gauge("backup_bytes", "The size of the last scheduled backup."),
    gauge(
        "backup_failures_in_a_row", "The number of scheduled backups that have failed since the last successful backup."
    ),
    gauge(
        "backup_damaged",
        "The value is 1 if the last verification found that the newest scheduled backup is corrupted.",
    ),
    gauge(
        "certificate_expiry_timestamp_seconds",
        "The expiration time of the coordinator's certificate (`own`) or the CA certificate (`authority`). The "
        "value is a Unix timestamp, or 0 if TLS is disabled.",
        label="certificate",
        values=CERTIFICATES,
    ),
    gauge(
        "route_certificate_expiry_timestamp_seconds",
        "The expiration time of the TLS certificate for each host name, as a Unix timestamp. Only the leader "
        "reports this metric.",
        label="host",
        bound=f"the metric has one series per host name and covers only the {HOSTS_MAX} certificates that expire first",
    ),
    gauge(
        "route_certificates_at_risk",
        "The number of host names whose certificate is missing, expired or overdue for renewal. Only the leader "
        "reports this metric.",
    ),
    gauge(
        "disk_free_bytes",
        "The free space on the disk that contains the data directory, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    gauge(
        "disk_size_bytes",
        "The size of the disk that contains the data directory, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    gauge("asyncio_tasks", "The number of asyncio tasks in the event loop."),
)

AGENT: tuple[MetricDefinition, ...] = (
    gauge("up", "The value is 1 while the agent is running.", unknown=1.0),
    gauge(
        "info",
        "The identity, location and version of the agent. The information is in the labels, and the value is always 1.",
        label="node zone region version",
        bound="the metric has one series per agent",
    ),
    # --- coordinator sessions ---
    gauge(
        "sessions",
        "The number of open connections from this agent to coordinators, by role (`primary` or `warm`).",
        label="role",
        values=("primary", "warm"),
    ),
    counter(
        "session_ends",
        "The number of times that a session between the agent and a coordinator ended, by cause. `shed` means that "
        "the coordinator redirected the agent. `foreign` means that the coordinator belongs to another cluster. "
        "`taken` means that another running agent uses the same node ID.",
        label="cause",
        values=SESSION_ENDS,
    ),
    counter(
        "reconnects",
        "The number of times that the agent reconnected to a coordinator, excluding the two initial connections at "
        "startup.",
    ),
    gauge("contact_lost_seconds", "The time since the agent last had contact with any coordinator."),
    gauge("unreached", "The value is 1 while coordinators cannot connect to the agent."),
    gauge("cordoned", "The value is 1 while the node is cordoned or drained and therefore receives no new tasks."),
    histogram(
        "heartbeat_rtt_seconds",
        "The time from sending a heartbeat to receiving its acknowledgment.",
        (0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0),
    ),
    counter(
        "assignments_refused",
        "The number of times that the agent rejected a coordinator or a task assignment, by reason.",
        label="reason",
        values=REFUSALS,
        recorded=True,
    ),
    counter(
        "trace_spans_dropped",
        "The number of trace spans that were dropped because the collector rejected them or the queue was full.",
    ),
    counter(
        "reports_resent",
        "The number of task status reports that the agent resent because no coordinator acknowledged them.",
        recorded=True,
    ),
    gauge("reports_waiting", "The number of task status reports that no coordinator has acknowledged yet."),
    # --- tasks ---
    gauge(
        "tasks",
        "The number of tasks on this node in each state.",
        label="state",
        values=tuple(state.value for state in TaskState),
    ),
    counter("task_starts", "The number of task starts, including restarts."),
    counter("task_restarts", "The number of task restarts on this node."),
    counter(
        "probes", "The number of liveness and readiness probes by result.", label="result", values=(*PROBES, "unknown")
    ),
    gauge(
        "starts_refused",
        "The value is 1 while the agent cannot start tasks because of an error on its disk or in its local task "
        "journal.",
    ),
    gauge("docker_available", "The value is 1 while Docker is available to start containers on this node."),
    # --- the service network ---
    gauge(
        "service_map_lag_seconds",
        "The age of the oldest pending service discovery update. An update is pending if the agent has received it "
        "but has not applied it yet.",
    ),
    gauge(
        "network_fault",
        "The value is 1 while service networking is failing on this node. The `part` label identifies the failing "
        "component.",
        label="part",
        values=("kernel", "names", "proxy", "ports", "disk"),
    ),
    counter(
        "task_drains",
        "The number of times that the agent drained a task, by outcome. To drain a task, the agent waits for other "
        "nodes to stop sending traffic to the task before stopping it.",
        label="outcome",
        values=("drained", "timeout"),
    ),
    # --- HTTP routes ---
    counter(
        "route_requests",
        "The number of requests to a route that this node's proxy has answered, by status class, such as `5xx`.",
        label="namespace workload route status",
        bound="the metric has one series per status class and current route",
    ),
    histogram(
        "route_response_seconds",
        "The time that the tasks of a route took to start their responses to this node's proxy.",
        tuple(bound_ms / 1000 for bound_ms in BUCKET_BOUNDS_MS),
        label="namespace workload route",
        bound="the metric has one histogram per current route",
        recorded=False,
    ),
    # --- resource capacity, requests and usage ---
    gauge("capacity_cpu_cores", "The number of CPU cores that are available to tasks."),
    gauge("capacity_memory_bytes", "The amount of memory that is available to tasks."),
    gauge("requested_cpu_cores", "The number of CPU cores that active tasks have requested."),
    gauge("requested_memory_bytes", "The amount of memory that active tasks have requested."),
    gauge("tasks_cpu_cores", "The number of CPU cores that tasks are using, or -1 if it is unknown.", unknown=-1.0),
    gauge("tasks_memory_bytes", "The amount of memory that tasks are using, or -1 if it is unknown.", unknown=-1.0),
    gauge(
        "machine_cpu_cores",
        "The number of CPU cores in use on the whole machine, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    gauge(
        "machine_memory_bytes",
        "The amount of memory in use on the whole machine, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    gauge(
        "disk_free_bytes",
        "The free space on the disk that contains the data directory, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    gauge(
        "disk_size_bytes",
        "The size of the disk that contains the data directory, or -1 if it is unknown.",
        unknown=-1.0,
    ),
    # --- the process ---
    gauge(
        "certificate_expiry_timestamp_seconds",
        "The expiration time of the agent's certificate (`own`) or the CA certificate (`authority`). The value is a "
        "Unix timestamp, or 0 if TLS is disabled.",
        label="certificate",
        values=CERTIFICATES,
    ),
    gauge("asyncio_tasks", "The number of asyncio tasks in the event loop."),
)
