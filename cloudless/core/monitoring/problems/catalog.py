"""The kinds of cluster problems. `docs/reference/problems.md` is generated from this catalog."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from cloudless.core.model import node_condition
from cloudless.core.model.storage.standby_download import STANDBY_DOWNLOAD_FAILED
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction
from cloudless.core.tasks.docker_snap import DOCKER_SNAP
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.folder_names import replace_folder_mentions, replace_folder_names

OBJECTS_MAX = 50
"""The maximum number of affected objects of each type that a problem lists.

Problems are selected by their workloads, so that list is shortened only when the problem is sent.
"""
NAMES_SHOWN_MAX = 3
PAST_MEMORY_SHORTAGE = "past-memory-shortage"
DATA_ON_ONE_SERVER = "data-on-one-server"
UNNOTIFIED_KINDS = frozenset({PAST_MEMORY_SHORTAGE, DATA_ON_ONE_SERVER})


@dataclass(frozen=True, slots=True)
class ProblemKind:
    """One kind of problem.

    `severity` is the default severity. `degrades` means that the kind makes the cluster degraded even as a warning.
    """

    name: str
    severity: str
    description: str
    degrades: bool = False


# fmt: off
_COORDINATORS = (
    ProblemKind("coordinator-down", ERROR, "A coordinator whose etcd member is a voter does not respond."),
    ProblemKind("coordinator-unhealthy", ERROR,
        "A coordinator is running, but its etcd member has stopped or has lost contact with the other members."),
    ProblemKind("no-quorum", CRITICAL, "Fewer than a majority of the voters respond, so no changes are possible."),
    ProblemKind("no-leader", CRITICAL, "A majority of the voters respond, but no coordinator is the leader."),
    ProblemKind("few-voters", WARNING,
        "The cluster has two voters, or has shrunk to one, and cannot tolerate a failure.", True),
    ProblemKind("etcd-full", CRITICAL, "etcd has too little free space, so writes from users are rejected."),
    ProblemKind("etcd-filling", WARNING,
        "etcd uses 70% of its quota, or uses 10% and will reject writes within three days at its current growth rate."),
    ProblemKind("etcd-restarting", WARNING, "A coordinator's etcd process has crashed three times in 15 minutes."),
    ProblemKind("coordinator-disk-low", WARNING,
        "A coordinator's disk has less than 10% and 5 GiB free. This is an error below 3% and 512 MiB."),
    ProblemKind("coordinator-inodes-low", WARNING, "A coordinator's disk has less than 5% of its inodes free."),
    ProblemKind("coordinator-clock-skew", WARNING,
        "For a minute, a coordinator's clock has differed from those of all other coordinators by over 30 seconds."),
    ProblemKind("coordinator-certificate-expiring", ERROR,
        "A coordinator has not renewed its own certificate, and less than a quarter of the lifetime is left."),
    ProblemKind("authority-expiring", WARNING, "A certificate authority of the cluster expires within 30 days."),
    ProblemKind("credential-expiring", WARNING,
        "A CI credential that is in use expires within two weeks, or has expired during the last two weeks."),
    ProblemKind("controller-failing", ERROR,
        "A coordinator has failed three times in a row to process an object or to run a background task."),
    ProblemKind("rule-failed", ERROR, "Some problems cannot be detected because of an internal error."),
    ProblemKind("notification-failing", ERROR, "The last notification or heartbeat to a destination has failed."),
    ProblemKind("console-unavailable", ERROR, "The console is published, but no node serves it."),
    ProblemKind("console-degraded", WARNING,
        "A coordinator host does not serve the published console, or the console's certificate needs attention."),
    ProblemKind("etcd-error", ERROR, "The etcd member of the responding coordinator reports an error or an alarm."),
    ProblemKind("unreadable-records", WARNING, "Records in etcd cannot be decoded and are ignored.", True),
)
_NODES = (
    ProblemKind("node-offline", ERROR, "The node's agent has stopped sending heartbeats."),
    ProblemKind("node-enrolling", WARNING, "The node is registered, but its agent has not sent a heartbeat yet."),
    ProblemKind("node-unreachable", WARNING,
        "The agent sends heartbeats, but coordinators cannot connect to its port to read logs or run commands.", True),
    ProblemKind("node-cannot-start-tasks", ERROR,
        "The agent refuses to start tasks, and no node condition explains why."),
    ProblemKind("nftables-fault", ERROR, "The node's nftables rules for service addresses do not work correctly."),
    ProblemKind("name-server-fault", ERROR, "Tasks on the node cannot resolve service names."),
    ProblemKind("proxy-fault", ERROR, "The node's proxy does not serve routes."),
    ProblemKind("port-unpublished", ERROR,
        "A published port is unavailable on the node. This is a warning if the node runs in plain mode."),
    ProblemKind("drain-stuck", WARNING,
        "A node still has tasks 15 minutes after the deadline of its drain, or after the start if there is none."),
    ProblemKind("reboot-unfinished", WARNING,
        "A node is cordoned for `node reboot`. The command silences this problem for 15 minutes."),
    ProblemKind("firewall-blocks", WARNING, "The host's firewall blocks ports that cloudless needs."),
    ProblemKind("service-port-closed", WARNING,
        "A host's firewall blocks a service's host port, an unrouted published port, or its access to the host."),
)
_CONDITIONS = (
    ProblemKind(node_condition.RUNTIME_DOWN, ERROR, "Docker is not running."),
    ProblemKind(node_condition.DISK_FAILED, ERROR, "Writes to the agent's disk fail or hang."),
    ProblemKind(node_condition.RUNTIME_HUNG, ERROR, "Docker is running, but does not respond."),
    ProblemKind(node_condition.DISK_PRESSURE, ERROR, "A disk that tasks need has too little free space."),
    ProblemKind(node_condition.INODE_PRESSURE, ERROR, "A disk that tasks need has too few free inodes."),
    ProblemKind(node_condition.MEMORY_PRESSURE, ERROR, "The host has too little available memory."),
    ProblemKind("memory-overcommitted", WARNING,
        "The node reserves no memory for the system, because its tasks request too much memory."),
    ProblemKind(node_condition.DOCKER_FIREWALL_MISSING, ERROR,
        "Docker's firewall rules are missing, for example after `nft flush ruleset`."),
    ProblemKind(DOCKER_SNAP, WARNING, "Docker is installed as a snap, which cannot mount volumes or folders."),
    ProblemKind(STANDBY_DOWNLOAD_FAILED, WARNING,
        "The node cannot download an image or folder that it needs for a failover or a move."),
    ProblemKind("docker-loopback-binding", WARNING,
        "Docker binds container ports to the loopback address, and the node runs in plain mode."),
    ProblemKind(node_condition.PROXY_DOWN, ERROR, "The node's proxy is not running."),
    ProblemKind(node_condition.NAME_SERVER_DOWN, ERROR, "The node's name server is not running."),
    ProblemKind(node_condition.TUNNEL_DOWN, ERROR, "Encryption is on, and the node has no working tunnel."),
    ProblemKind("tunnel-broken", ERROR,
        "The tunnel between two nodes has not worked for 30 seconds, or an agent cannot update its tunnel."),
    ProblemKind(node_condition.POOL_FULL, ERROR, "The pool for standbys and snapshots is almost full and cannot grow."),
    ProblemKind(node_condition.POOL_BROKEN, ERROR,
        "The pool for standbys and snapshots is missing, damaged or read-only."),
    ProblemKind(node_condition.POOL_SCRUB_ERRORS, WARNING,
        "The monthly scrub has found damaged data in the pool, or could not run. It is then repeated daily."),
    ProblemKind("node-clock-skew", WARNING,
        "For a minute, the node's clock has differed from those of its coordinators by over 30 seconds."),
    ProblemKind("node-certificate-expiring", ERROR,
        "The agent has not renewed its own certificate, and less than a quarter of the lifetime is left."),
    ProblemKind(node_condition.AGENT_TOO_OLD, ERROR,
        "The agent is too old for the coordinators. Its tasks keep running, but the node gets no new tasks."),
    ProblemKind(node_condition.ADDRESS_CHANGED, ERROR,
        "The host has another IP address, but its agent or coordinator still uses the old one."),
    ProblemKind(node_condition.ADDRESS_UPDATED, WARNING,
        "The agent has started with another IP address, and uses it. This is listed for a day, or until it restarts."),
    ProblemKind("service-map-stale", ERROR, "The node has not applied a change of services or routes for two minutes."),
    ProblemKind(node_condition.SHUTTING_DOWN, ERROR, "The host is shutting down or rebooting."),
)
_BACKUPS = (
    ProblemKind("backup-failing", ERROR, "At least two scheduled backups in a row have failed."),
    ProblemKind("backup-damaged", ERROR, "A stored backup failed verification."),
    ProblemKind("backup-overdue", ERROR, "The last backup is older than three backup intervals."),
    ProblemKind("backup-missing", ERROR,
        "The last backup no longer exists, because its files were deleted or its coordinators were removed or rebuilt. "
        "This is a warning if scheduled backups are disabled."),
    ProblemKind("backup-unavailable", WARNING, "Only coordinators that are down have the last state backup."),
    ProblemKind("backup-not-copied", WARNING, "The last backup could not be copied to any other coordinator."),
)
_VOLUME_BACKUPS = (
    ProblemKind("volume-backup-failed", ERROR,
        "The last backup of a volume failed, or there is nowhere to store it. A default backup on a node causes only "
        "a warning if it fails, is overdue or cannot be verified."),
    ProblemKind("volume-backup-skipped", WARNING,
        "The default backups of a volume exceed their limit for the freeze or the disk, and the volume has had no "
        "backup for three hours."),
    ProblemKind(DATA_ON_ONE_SERVER, WARNING,
        "A volume of a Compose project has no backup or standby outside its server. This is never notified."),
    ProblemKind("volume-backup-overdue", ERROR,
        "A backup has not started within an hour of its due time, or has not finished within twelve hours."),
    ProblemKind("volume-backup-unverified", ERROR, "The verification of a volume's backup failed or is overdue."),
    ProblemKind("volume-backup-damaged", ERROR,
        "Backups in the target are corrupted or missing. Once another backup has been verified, this is a warning "
        "until you have deleted them and a day has passed."),
    ProblemKind("volume-backup-at-risk", WARNING,
        "A volume is outgrowing its backup method, or the method does not suit the volume's data."),
    ProblemKind("volume-backup-pruning-failed", WARNING, "Old backups in the target cannot be checked or removed."),
    ProblemKind("volume-backup-unrequested", WARNING,
        "A target contains a backup that the cluster did not request. This is listed for a week, or until you delete "
        "the backup."),
    ProblemKind("wal-stream-failed", ERROR, "PostgreSQL's write-ahead log has not been archived for five minutes."),
    ProblemKind("wal-gap", WARNING, "A part of PostgreSQL's write-ahead log is missing. This is listed for a day."),
    ProblemKind("volume-restore-failed", ERROR,
        "The restore of a volume has failed or cannot find a node. This is a warning if the volume still has its "
        "previous data, or if the backup was to become a new volume."),
    ProblemKind("recovery-key-unsaved", WARNING, "No admin has received the key that decrypts the backups."),
    ProblemKind("recovery-key-replacement", WARNING,
        "The old recovery key is still valid an hour after its replacement, or the replacement cannot continue."),
)
_STANDBYS = (
    ProblemKind("volume-standby-incomplete", WARNING, "The standby of a volume is not ready yet."),
    ProblemKind("volume-standby-lagging", ERROR,
        "A standby is further behind than its lag limit, so it would not be promoted automatically."),
    ProblemKind("volume-standby-broken", ERROR, "A standby cannot be created, updated or used."),
    ProblemKind("volume-failover-suspended", ERROR,
        "A standby is up to date, but would not be promoted automatically. This is a warning while the volume is "
        "being moved, restored or reverted."),
    ProblemKind("volume-primary-down", ERROR,
        "The node or the pool of a volume has failed, and its standby has not been promoted yet."),
    ProblemKind("volume-failed-over", WARNING,
        "A volume has failed over and may have lost writes. The problem ends when you run `volume acknowledge`."),
)
_TRANSFERS = (
    ProblemKind("volume-move-stuck", WARNING, "A volume move is 15 minutes behind a transfer rate of 1 MB/s."),
    ProblemKind("artifact-unavailable", ERROR, "No reachable node has a pushed image or folder that a workload uses."),
    ProblemKind("artifact-not-copied", WARNING,
        "A pushed image or folder that a workload uses has one copy, although another node could store a second."),
)
_RECOVERY = (
    ProblemKind("state-backup-failing", ERROR,
        "The cluster state or a pushed image or folder could not be stored in a backup target."),
    ProblemKind("state-backup-overdue", ERROR,
        "A backup target has no cluster state after five minutes, or its newest state is three hours old."),
    ProblemKind("state-backup-incomplete", ERROR,
        "For 30 minutes, a backup target has lacked a pushed image or folder that its cluster state needs."),
    ProblemKind("state-backup-damaged", ERROR, "A target contains damaged cluster states, images or folders."),
    ProblemKind("state-backup-check-failed", ERROR,
        "The cluster states, images or folders in a backup target could not be checked, repaired or pruned."),
    ProblemKind("backup-target-paused", WARNING,
        "A backup target is paused, and receives no backups or logs. This is notified only after 30 minutes."),
    ProblemKind("recovery-unfinished", ERROR, "`node add --restore` is still running, or was interrupted."),
    ProblemKind("automation-paused", WARNING,
        "The cluster was restored from a backup target, and has not been resumed. Reminders repeat every 12 hours.",
        True),
)
_WORKLOADS = (
    ProblemKind("workload-waiting", ERROR,
        "A replica cannot run, because the node that holds its volume has failed or has lost the volume, or because "
        "of a conflict such as a leftover copy of the volume or a second database server."),
    ProblemKind("workload-unplaced", ERROR, "No node fits a task of the workload."),
    ProblemKind("workload-crash-looping", ERROR,
        "A task has exited or failed to start three times in a row. The problem ends at the latest when the task has "
        "run for a minute."),
    ProblemKind("workload-restarting", ERROR,
        "Tasks that had started successfully have crashed three times within an hour. The problem ends when you "
        "update or restart the workload, or after 10 to 60 minutes without a crash, depending on their interval."),
    ProblemKind("workload-out-of-memory", ERROR,
        "A task was stopped within the last ten minutes, because its node ran short of memory."),
    ProblemKind(PAST_MEMORY_SHORTAGE, WARNING,
        "This follows `workload-out-of-memory` for a week, or until you update or restart the workload. It is not "
        "notified again."),
    ProblemKind("workload-failed", ERROR,
        "A task has failed or a server has exited, and the restart policy forbids another attempt."),
    ProblemKind("workload-degraded", ERROR,
        "Too few replicas are ready, because a node has failed, a health check fails, a container is paused, a "
        "service has been down for a minute, or a new replica has not become ready within five minutes."),
    ProblemKind("workload-image-unavailable", ERROR,
        "An update cannot continue, because a node cannot fetch the new image. The old task is not stopped."),
    ProblemKind("workload-image-deleted", ERROR,
        "A task cannot start, because the registry has deleted the digest that the workload is pinned to."),
    ProblemKind("workload-mixed-images", WARNING,
        "The tasks run different versions of one tag, so the workload cannot be pinned to a digest."),
    ProblemKind("pre-deploy-failed", ERROR,
        "A pre-deploy step has failed, so new versions of the workload and of its dependents cannot start."),
    ProblemKind("run-failed", ERROR,
        "The last run of a scheduled workload has failed or timed out. The problem ends when a run succeeds."),
    ProblemKind("schedule-blocked", ERROR,
        "A schedule starts no runs, because a run has been unable to start for five minutes, the previous run is on a "
        "failed node, the schedule cannot be evaluated, or a clock is or was wrong."),
    ProblemKind("schedule-stalled", ERROR,
        "Runs hang, keep being replaced or are not created. The next run is already due, and none has finished for "
        "five minutes or for twice the duration of the longest recent success, whichever is longer."),
    ProblemKind("tasks-unplaced", ERROR,
        "No node fits some tasks, and the affected workloads are too large or too many to analyze individually."),
)
_ROUTES = (
    ProblemKind("route-failing", CRITICAL,
        "Requests to a workload's routes keep failing with a 5xx status, redirect in a loop or get no response."),
    ProblemKind("route-port-closed", CRITICAL,
        "A running task does not listen on a routed port or a published TCP port. This is a warning for a published "
        "port that has never been open, if the workload serves another port."),
    ProblemKind("database-public", WARNING,
        "The port of a database is open to everyone, and its address does not state that this is intended."),
    ProblemKind("restriction-bypassed", WARNING,
        "A port without an address bypasses the `basicAuth`, `forwardAuth` or `allowFrom` of a route."),
    ProblemKind("route-slow", WARNING,
        "For five minutes, the 95th percentile of a route's response times has been above both one second and three "
        "times its usual value. The reason names the bottleneck."),
    ProblemKind("site-maintenance", WARNING,
        "Visitors of a project or a workload see the maintenance page. This is notified only after an hour."),
    ProblemKind("route-no-proxy", CRITICAL, "Routes exist, but no node has a working proxy."),
    ProblemKind("proxy-port-blocked", CRITICAL,
        "A port of a running proxy is no longer reachable, probably because of a firewall. This is an error if HTTPS "
        "routes lose only the HTTP port, and a warning behind a load balancer."),
    ProblemKind("route-dns-missing", CRITICAL, "A route's host name used to resolve, but now has no address."),
    ProblemKind("route-dns-moved", WARNING, "A route's host name stopped pointing to a proxy node in the last hour."),
    ProblemKind("route-dns-offline", CRITICAL,
        "A route's host name points only to offline nodes. This is a warning if the name also has other addresses."),
    ProblemKind("dns-update-failing", ERROR,
        "The cluster cannot update a DNS zone, so a failed node would stay in its records."),
    ProblemKind("certificate-missing", CRITICAL,
        "No valid certificate covers a route's host, or the first order for the host has failed."),
    ProblemKind("certificate-expired", CRITICAL, "The certificate of a route's host has expired."),
    ProblemKind("certificate-expiring", WARNING,
        "A custom certificate expires soon, or an automatic renewal is long overdue."),
    ProblemKind("certificate-failing", WARNING, "A certificate cannot be renewed, but has not expired yet."),
)
_RELEASES = (
    ProblemKind("migration-running", WARNING,
        "A new task or a pre-deploy step is still migrating data at its deadline. The cluster lets it finish."),
    ProblemKind("release-failed", ERROR,
        "A release of a Compose project has failed. If it was rolled back, this is a warning until the next "
        "deployment."),
    ProblemKind("rollout-failed", ERROR,
        "The update of a workload has failed. If the cluster has rolled it back, this is a warning until the next "
        "update or restart."),
)
# fmt: on

GROUPS = (
    ("Coordinators", _COORDINATORS),
    ("Nodes", _NODES),
    ("Node conditions", _CONDITIONS),
    ("Backups", _BACKUPS),
    ("Volume backups", _VOLUME_BACKUPS),
    ("Standbys", _STANDBYS),
    ("Volume moves, pushed images and folders", _TRANSFERS),
    ("Recovery from total loss", _RECOVERY),
    ("Workloads", _WORKLOADS),
    ("Routes and certificates", _ROUTES),
    ("Releases", _RELEASES),
)
KINDS = {kind.name: kind for _, kinds in GROUPS for kind in kinds}
CONDITION_KINDS = frozenset(kind.name for kind in _CONDITIONS)
BACKUP_KINDS = frozenset(kind.name for kind in _BACKUPS)
WORKLOAD_KINDS = frozenset(kind.name for kind in _WORKLOADS)


def build_problem(
    kind: str,
    subject: str,
    message: str,
    fix: str,
    *,
    severity: str = "",
    since_ms: int = 0,
    causes: Iterable[str] = (),
    reason: str = "",
    actions: Iterable[ProblemAction] = (),
    **objects: Iterable[str],
) -> ClusterProblem:
    """Build a problem. `objects` maps fields of `ClusterProblem`, such as `nodes`, to the affected objects.

    `severity` is required for a node condition, whose kind may be missing from the catalog. Messages quote the output
    of agents and tasks, so control characters are escaped.
    """
    affected: dict[str, Any] = {
        field: tuple(sorted(set(names))[: None if field == "workloads" else OBJECTS_MAX])
        for field, names in objects.items()
    }
    return ClusterProblem(
        id=escape_controls(f"{kind}/{subject}" if subject else kind),
        kind=escape_controls(kind),
        severity=severity or KINDS[kind].severity,
        since_ms=since_ms,
        message=escape_controls(replace_folder_names(message)),
        fix=escape_controls(replace_folder_mentions(fix)),
        causes=tuple(dict.fromkeys(causes))[:OBJECTS_MAX],
        reason=reason,
        actions=tuple(actions),
        **affected,
    )


def degrades_health(problem: ClusterProblem) -> bool:
    """Return whether a problem changes the cluster's health from "ok" to "degraded"."""
    return problem.severity != WARNING or (problem.kind in KINDS and KINDS[problem.kind].degrades)


def join_names(names: Sequence[str]) -> str:
    """Format names as "a", "a and b" or "a, b, c and 2 more"."""
    shown = list(names[:NAMES_SHOWN_MAX])
    if len(names) > NAMES_SHOWN_MAX:
        shown.append(f"{len(names) - NAMES_SHOWN_MAX} more")
    return " and ".join(filter(None, (", ".join(shown[:-1]), *shown[-1:])))
