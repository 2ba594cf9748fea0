"""Print the status of a cluster as one coordinator sees it, for `cluster status` and `dev status`."""

from __future__ import annotations

import click

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.options.values import Options
from cloudless.cli.output.formats import show_fields, show_list, show_plain
from cloudless.cli.output.plain import to_plain
from cloudless.cli.output.views import COORDINATORS, now_ms
from cloudless.rpc.v1.cluster_pb2 import CoordinatorStatus, GetStatusResponse
from cloudless.rpc.v1.objects_pb2 import CoordinatorRecord


def show_status(options: Options, answer: GetStatusResponse) -> None:
    """Print a status in the form asked for."""
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(answer))
    if options.output != "name":
        header = answer.header
        db_mb = answer.etcd_db_bytes / 1024**2
        # Without a majority nobody judges nodes and tasks: these are the last known numbers.
        then = f", {format_duration(header.staleness_s)} ago" if answer.health == "unavailable" else ""
        # An older coordinator does not say what is wanted. During a rollout more may run.
        wanted = max(answer.tasks_wanted, answer.tasks_running) or answer.tasks_total
        leader = f"{header.leader_id} (term {header.term})" if header.leader_id else "none"
        show_fields(
            options,
            [
                ("health", answer.health),
                ("problems", "\n".join(answer.problems)),
                ("cluster", header.cluster_id),
                ("leader", leader),
                ("nodes", f"{answer.nodes_ready} of {answer.nodes_total} ready{_describe_away(answer)}{then}"),
                (
                    "workloads",
                    f"{answer.workloads_total}; {answer.tasks_running} of {wanted} tasks run{then}",
                ),
                ("revision", f"{header.revision}, digest {answer.digest[:12]}, stale by {header.staleness_s:.2f} s"),
                ("etcd", f"{answer.etcd_version}, {db_mb:.1f} MiB, raft term {answer.etcd_raft_term}"),
                ("features", answer.feature_level),
                ("space", _describe_space(answer)),
                ("backup", _describe_backup(answer)),
                ("quarantine", "\n".join(f"{key}: {answer.quarantine[key]}" for key in sorted(answer.quarantine))),
                ("answered by", header.coordinator_id),
            ],
        )
        click.echo()
    # Only for people: who reads names wants those that answer.
    away = [
        CoordinatorStatus(record=CoordinatorRecord(id=name), member_role="voter")
        for name in (answer.coordinators_away if options.output != "name" else ())
    ]
    show_list(options, COORDINATORS, sorted([*answer.coordinators, *away], key=lambda c: c.record.id))


def _describe_away(answer: GetStatusResponse) -> str:
    """Return which of the other nodes somebody has taken out of service, and which are silent."""
    parts = ((answer.nodes_offline, "offline"), (answer.nodes_cordoned, "cordoned or drained"))
    return "".join(f", {count} {word}" for count, word in parts if count)


def _describe_space(answer: GetStatusResponse) -> str:
    """Return how full the store is, and until when, if it grows."""
    if not answer.etcd_quota_bytes:
        return ""
    used = f"{100 * answer.etcd_db_in_use_bytes / answer.etcd_quota_bytes:.0f} % of {answer.etcd_quota_bytes >> 20} MiB"
    lasts = f", full in about {answer.quota_hours_left:.0f} h" if answer.quota_hours_left >= 0 else ""
    return f"{used} in use{lasts}"


def _describe_backup(answer: GetStatusResponse) -> str:
    status = answer.backup
    if not status.last_success_at_ms:
        return "none yet" if answer.HasField("backup") else ""
    return (
        f"{format_age(status.last_success_at_ms, now_ms())} ago, revision {status.last_revision}, {status.last_target}"
    )
