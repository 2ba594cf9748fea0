"""Print the cluster status reported by one coordinator, for `cluster status` and `dev status`."""

from __future__ import annotations

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.formats import show_fields, show_list, show_plain
from cloudless.cli.output.object_views import COORDINATORS, now_ms
from cloudless.cli.output.problem_views import format_problems, format_unmatched_silences
from cloudless.cli.output.serialization import to_plain
from cloudless.client.operations.cluster.binding_id import read_binding_id
from cloudless.core.versions import UPGRADE_ROUTE, describe_unsupported_level, is_unsupported
from cloudless.rpc.v1.cluster_pb2 import CoordinatorStatus, GetStatusResponse
from cloudless.rpc.v1.objects_pb2 import CoordinatorRecord


def show_status(options: Options, response: GetStatusResponse) -> None:
    """Print the cluster status in the selected output format."""
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    if options.output != "name":
        header = response.header
        db_mb = response.etcd_db_bytes / 1024**2
        # Without a quorum, node and task states are not updated, so these are the last known numbers.
        age = f", {format_duration(header.staleness_s)} ago" if response.health == "unavailable" else ""
        # During a rollout, extra tasks may be running.
        desired = max(response.tasks_wanted, response.tasks_running)
        leader = f"{header.leader_id} (term {header.term})" if header.leader_id else "none"
        show_fields(
            options,
            [
                ("health", describe_health(response)),
                ("problems", _describe_problems(options, response)),
                ("silences", "\n".join(format_unmatched_silences(response.silences))),
                ("cluster", read_binding_id(response)),
                ("leader", leader),
                (
                    "nodes",
                    f"{response.nodes_ready} of {response.nodes_total} ready"
                    f"{_describe_unavailable_nodes(response)}{age}",
                ),
                (
                    "workloads",
                    f"{response.workloads_total}; {response.tasks_running} of {desired} tasks running{age}",
                ),
                (
                    "revision",
                    f"{header.revision} (state digest {response.digest[:12]}; the state is {header.staleness_s:.2f} "
                    "s old)",
                ),
                ("etcd", f"{response.etcd_version}, {db_mb:.1f} MiB, raft term {response.etcd_raft_term}"),
                ("features", response.feature_level),
                ("space", _describe_space(response)),
                ("state backup", _describe_backup(response)),
                ("quarantine", "\n".join(f"{key}: {response.quarantine[key]}" for key in sorted(response.quarantine))),
                ("answered by", header.coordinator_id),
            ],
        )
        click.echo()
    # Only tables list unavailable coordinators. Scripts that read names expect coordinators that respond.
    show_list(options, COORDINATORS, response.coordinators if options.output == "name" else list_coordinators(response))


def finish_status(response: GetStatusResponse) -> None:
    """Warn about an unsupported feature level, and exit with 3 if the cluster is unavailable."""
    if is_unsupported(response.feature_level):
        click.echo(f"warning: {describe_unsupported_level(response.feature_level)}; {UPGRADE_ROUTE}", err=True)
    if response.health == "unavailable":
        click.get_current_context().exit(3)


def list_coordinators(response: GetStatusResponse) -> list[CoordinatorStatus]:
    """Return the coordinators, including the voters that are not running."""
    unavailable = [
        CoordinatorStatus(record=CoordinatorRecord(id=name), member_role="voter") for name in response.coordinators_away
    ]
    return sorted([*response.coordinators, *unavailable], key=lambda c: c.record.id)


def describe_health(response: GetStatusResponse) -> str:
    problems = response.cluster_problems
    is_silenced = response.health == "degraded" and problems and all(problem.silenced_until_ms for problem in problems)
    return response.health + (" (all problems are silenced)" if is_silenced else "")


def _describe_problems(options: Options, response: GetStatusResponse) -> str:
    lines = format_problems(
        response.cluster_problems, omitted=response.cluster_problems_omitted, wide=options.output == "wide"
    )
    return "\n".join(lines)


def find_faulty_nodes(response: GetStatusResponse) -> set[str]:
    """Return the nodes that send heartbeats but have a fault."""
    return {
        node_id
        for problem in response.cluster_problems
        for node_id in problem.nodes
        if problem.id == f"{problem.kind}/{node_id}"
        and problem.kind != "node-offline"
        and problem.severity != "warning"
    }


def _describe_unavailable_nodes(response: GetStatusResponse) -> str:
    """Return a summary of how many nodes are offline, cordoned or drained, or send heartbeats but have a fault."""
    parts = (
        (response.nodes_offline, "offline"),
        (response.nodes_cordoned, "cordoned or drained"),
        (len(find_faulty_nodes(response)), "with a fault"),
    )
    return "".join(f", {count} {word}" for count, word in parts if count)


def _describe_space(response: GetStatusResponse) -> str:
    """Describe the storage usage of etcd. If the usage is growing, include the estimated time until etcd is full."""
    if not response.etcd_quota_bytes:
        return ""
    used = (
        f"{100 * response.etcd_db_in_use_bytes / response.etcd_quota_bytes:.0f} % of "
        f"{response.etcd_quota_bytes >> 20} MiB"
    )
    forecast = (
        (f"; the store will be full in about {response.quota_hours_left:.0f} h")
        if response.quota_hours_left >= 0
        else ""
    )
    return f"{used} in use{forecast}"


def _describe_backup(response: GetStatusResponse) -> str:
    status = response.backup
    if not status.last_success_at_ms:
        return "none yet" if response.HasField("backup") else ""
    if response.backup_missing:
        return f"the backup from {format_age(status.last_success_at_ms, now_ms())} ago no longer exists"
    return (
        f"{format_age(status.last_success_at_ms, now_ms())} ago, revision {status.last_revision}, {status.last_target}"
    )
