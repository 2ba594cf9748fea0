"""Validate backup policies, and list the data that they do not cover."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.backups.volumes import methods, placement
from cloudless.core.cron import parse_cron, parse_time_zone
from cloudless.core.model import BackupPolicy, Volume, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.core.volumes.names import parse_name
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import FieldViolation, UserError

KEEP_FIELDS = ("keep_last", "keep_daily", "keep_weekly", "keep_monthly")
COMMAND_FIELDS = ("dump_command", "restore_command", "check_command")
KEPT_BACKUPS_MAX = 200
FREEZE_TIMEOUT_MAX_S = 300
VERIFY_INTERVAL_MAX_S = 366 * 86_400
COMMAND_LENGTH_MAX = 8_192


class Uncovered(NamedTuple):
    namespace: str
    subject: str
    reason: str


def validate_policy(policy: BackupPolicy) -> Iterator[FieldViolation]:
    for name, parse in (("schedule", parse_cron), ("time_zone", parse_time_zone)):
        try:
            parse(getattr(policy, name))
        except UserError as error:
            yield FieldViolation(name, error.message)
    for name in KEEP_FIELDS:
        if getattr(policy, name) < (minimum := 1 if name == "keep_last" else 0):
            yield FieldViolation(name, f"must be at least {minimum}")
    if sum(getattr(policy, name) for name in KEEP_FIELDS) > KEPT_BACKUPS_MAX:
        yield FieldViolation("keep_last", f"the retention settings must add up to at most {KEPT_BACKUPS_MAX} backups")
    if not 0 < policy.freeze_timeout_s <= FREEZE_TIMEOUT_MAX_S:
        yield FieldViolation("freeze_timeout_s", f"must be more than 0 and at most {FREEZE_TIMEOUT_MAX_S} seconds")
    if not 0 <= policy.verify_interval_s <= VERIFY_INTERVAL_MAX_S:
        yield FieldViolation("verify_interval_s", "must be between 0 and one year")
    if policy.method not in ("", *methods.SELECTABLE):
        yield FieldViolation("method", f"must be one of {', '.join(methods.SELECTABLE)}")
    elif policy.method and policy.dump_command:
        yield FieldViolation(
            "method", "cannot be combined with a dump command; remove the command with --dump-command ''"
        )
    yield from _validate_commands(policy)


def _validate_commands(policy: BackupPolicy) -> Iterator[FieldViolation]:
    for name in (*COMMAND_FIELDS, "workload", "method"):
        if getattr(policy, name) and not policy.volume:
            yield FieldViolation(name, "can be set only for a single volume")
    for name in COMMAND_FIELDS:
        command = getattr(policy, name)
        text = " ".join(command)
        if command and (not command[0] or "\0" in text or len(text) > COMMAND_LENGTH_MAX):
            yield FieldViolation(name, f"must name a program, and have at most {COMMAND_LENGTH_MAX} characters of text")


def list_uncovered(view: View, namespace: str, name: str, now_ms: int) -> Iterator[Uncovered]:
    """Yield the data that is not backed up. For a single volume, only the data of its workloads is considered."""
    assignments = placement.list_assignments(view, now_ms, namespace)
    selected = (assignment.volume for assignment in assignments if assignment.volume.name == name)
    related = {other for volume in selected for other in placement.find_capture_group(view, volume)}
    for assignment in assignments:
        volume, is_enabled = assignment.volume, assignment.policy.enabled
        if (not name or volume.name in related) and not (is_enabled and assignment.repository):
            reason = placement.NO_DESTINATION if is_enabled else "backups are not enabled for this volume"
            yield Uncovered(volume.namespace, f"volume {volume.name}", reason)
    yield from _list_uncovered_copies(view, namespace, name)
    yield from _list_uncovered_mounts(view, namespace, name)


def _list_uncovered_copies(view: View, namespace: str, name: str) -> Iterator[Uncovered]:
    copies: dict[tuple[str, str], list[str]] = {}
    for copy in list_volumes(view):
        if copy.state == COPY and namespace in ("", copy.namespace) and name in ("", copy.name):
            copies.setdefault((copy.namespace, copy.name), []).append(f"{copy.id} on node {copy.node_id}")
    for (volume_namespace, volume), locations in copies.items():
        subject = f"the {'copy' if len(locations) == 1 else 'copies'} {', '.join(locations)} of volume {volume}"
        yield Uncovered(volume_namespace, subject, "only the current data of a volume is backed up")


def list_volume_workloads(view: View, namespace: str, name: str) -> Iterator[WorkloadRecord]:
    """Yield the workloads that mount a volume. An empty name or namespace selects all workloads or namespaces."""
    parsed = parse_name(name)
    for _, workload in sorted(view.workloads.items()):
        record, mounts = workload.record, workload.record.spec.volumes
        uses_volume = parsed.workload == record.name if parsed else any(mount.claim == name for mount in mounts)
        if namespace in ("", record.namespace) and not record.deleted_at_ms and (uses_volume or not name):
            yield record


def _list_uncovered_mounts(view: View, namespace: str, name: str) -> Iterator[Uncovered]:
    for record in list_volume_workloads(view, namespace, name):
        for subject, reason in filter(None, map(_describe_uncovered_mount, record.spec.volumes)):
            yield Uncovered(record.namespace, f"{subject} of service {record.name}", reason)


def _describe_uncovered_mount(mount: Volume) -> tuple[str, str] | None:
    if mount.on_drive:
        return f"the mount at {mount.mount_path}", "network drives and external Docker volumes are not backed up"
    if mount.host_path:
        return f"bind mount {mount.host_path}", "host paths are not backed up"
    if not mount.persistent and not mount.folder:
        return f"the temporary volume at {mount.mount_path}", "it is deleted with its container"
    return None
