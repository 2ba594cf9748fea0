"""Derive the problems of a recovered cluster, and of the copies of the cluster state in backup targets."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.drill_isolation import is_drill
from cloudless.core.backups.recovery import key_replacement, state_backups
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.target_pauses import describe_pause
from cloudless.core.model import BackupTargetRecord, StateBackupStatus
from cloudless.core.monitoring.cluster_problem import PLANNED, ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.disk_problems import advise_on_failed_backup
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time

FIRST_STATE_WITHIN_MS = 5 * 60_000
STATE_AGE_MAX_MS = 3 * state_backups.INTERVAL_MS
ARTIFACTS_WITHIN_MS = 30 * 60_000
REPLACEMENT_WITHIN_MS = 3_600_000
PAUSE_NOTIFIED_AFTER_MS = 30 * 60_000
_CHECK_UPLOAD = (
    "Run `cloudless backup status` to see the progress. Check the load of the leader's host and its connection to the "
    "target."
)
_CHECK_TARGET = "Check the backup target, its free space and its credentials. The leader retries automatically."


def find_recovery_problems(view: View, now_ms: int, *, restricted: bool) -> Iterator[ClusterProblem]:
    """The errors of a target can name any namespace, so they are hidden from a `restricted` caller."""
    if view.cluster is not None and view.cluster.recovering:
        yield build_problem(
            "recovery-unfinished",
            "",
            "no container starts until the images and volumes have been restored from the backup target",
            "If the command with `--restore` was interrupted, run the same command again.",
        )
    elif is_drill(view):
        yield build_problem(
            "automation-paused",
            "",
            "this cluster is a recovery drill: containers have no outbound access, and schedules, backups, certificate "
            "orders and notifications are disabled",
            "Erase the hosts after the drill, because they contain the keys of the original cluster.",
        )
    elif view.cluster is not None and view.cluster.automation_paused:
        yield build_problem(
            "automation-paused",
            "",
            "the recovery is not finished: backups, schedules, heartbeats and DNS updates are paused",
            "Make sure that the original cluster is permanently shut down, and run `cloudless cluster resume`.",
        )
    if not restricted and not catalog.is_paused(view):
        yield from _find_unfinished_replacement(view, now_ms)
    yield from (_report_pause(target, now_ms) for target in catalog.list_targets(view) if target.paused_until_ms)
    for target in () if restricted else catalog.list_targets(view):
        status = state_backups.get_status(view, target)
        yield from _find_target_problems(view, status)
        if _has_had_time_to_upload(view, now_ms) and not status.error:
            yield from _find_delays(target, status, now_ms)


def _report_pause(target: BackupTargetRecord, now_ms: int) -> ClusterProblem:
    is_long = 0 < target.idle_since_ms <= now_ms - PAUSE_NOTIFIED_AFTER_MS
    return build_problem(
        "backup-target-paused",
        target.name,
        f"backup target {target.name} {describe_pause(target)}",
        f"Finish its move with `cloudless backup target move`, or run `cloudless backup target resume {target.name}`.",
        since_ms=target.idle_since_ms,
        reason="overdue" if is_long else PLANNED,
    )


def _find_unfinished_replacement(view: View, now_ms: int) -> Iterator[ClusterProblem]:
    key = catalog.find_recovery_key(view)
    if key is None or not key.phase:
        return
    is_overdue = abs(now_ms - key.replaced_at_ms) >= REPLACEMENT_WITHIN_MS
    pending = next(key_replacement.list_pending(view, now_ms), "") if is_overdue else ""
    if reason := key.error or pending:
        fix = "Keep both keys. Run `cloudless backup key --check FILE` with the new key to see what remains."
        message = f"the replacement of the recovery key is unfinished: {reason}"
        yield build_problem("recovery-key-replacement", "", message, fix)


def _has_had_time_to_upload(view: View, now_ms: int) -> bool:
    resumed_at_ms = view.cluster.resumed_at_ms if view.cluster is not None else 0
    return not catalog.is_paused(view) and resumed_at_ms + FIRST_STATE_WITHIN_MS <= now_ms


def _find_delays(target: BackupTargetRecord, status: StateBackupStatus, now_ms: int) -> Iterator[ClusterProblem]:
    if saved_at_ms := state_backups.get_saved_at_ms(status):
        due_ms = saved_at_ms + STATE_AGE_MAX_MS
        message = f"the newest cluster state in target {target.name} is from {format_backup_time(saved_at_ms)}"
    else:
        due_ms = max(target.created_at_ms, target.updated_at_ms) + FIRST_STATE_WITHIN_MS
        message = f"the cluster state has not been stored in target {target.name}, and a recovery needs it"
    if due_ms <= now_ms:
        yield build_problem("state-backup-overdue", target.name, message, _CHECK_UPLOAD, since_ms=due_ms)
    if state_backups.is_uploading_artifacts(status) and status.missing_since_ms + ARTIFACTS_WITHIN_MS <= now_ms:
        message = f"a recovery from target {target.name} would be incomplete: "
        message += state_backups.describe_missing_artifacts(status)
        yield build_problem(
            "state-backup-incomplete", target.name, message, _CHECK_UPLOAD, since_ms=status.missing_since_ms
        )


def _find_target_problems(view: View, status: StateBackupStatus) -> Iterator[ClusterProblem]:
    fix = advise_on_failed_backup(view, _CHECK_TARGET)
    if error := status.error or status.artifact_error:
        message = f"the backup of the cluster state and images to target {status.target} failed: {error}"
        since_ms = 0 if status.error else status.missing_since_ms
        yield build_problem("state-backup-failing", status.target, message, fix, since_ms=since_ms)
    if status.damaged_ids:
        yield build_problem(
            "state-backup-damaged",
            status.target,
            f"target {status.target} contains damaged cluster states, images or folders ({len(status.damaged_ids)})",
            "Check the target's storage. The current data is uploaded again, but no old state or image is removed "
            f"until you run `cloudless backup delete --damaged --target {status.target}`.",
        )
    if status.maintenance_error:
        message = (
            f"checking and pruning the cluster state and images in target {status.target} failed: "
            f"{status.maintenance_error}"
        )
        yield build_problem("state-backup-check-failed", status.target, message, fix)
