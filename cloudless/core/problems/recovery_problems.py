"""Derive the problems of a recovered cluster, and of the copies of the cluster state in backup targets."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.cluster_problem import ClusterProblem
from cloudless.core.keys import Kind
from cloudless.core.model import StateBackupStatus
from cloudless.core.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View

_CHECK_TARGET = "Check the backup target, its free space and its credentials. The leader retries automatically."


def find_recovery_problems(view: View, *, restricted: bool) -> Iterator[ClusterProblem]:
    """The errors of a target can name any namespace, so they are hidden from a `restricted` caller."""
    if view.cluster is not None and view.cluster.recovering:
        yield build_problem(
            "recovery-unfinished",
            "",
            "no task starts until the images and volumes have been restored from the backup target",
            "If `cloudless node add --restore` was interrupted, run the same command again.",
        )
    elif view.cluster is not None and view.cluster.automation_paused:
        yield build_problem(
            "automation-paused",
            "",
            "schedules, backups, pruning and notifications are paused, because the cluster was restored from a backup",
            "If the original cluster no longer exists, run `cloudless cluster resume`. Do not resume in a drill.",
        )
    for _, entry in () if restricted else sorted(view.entries_of(Kind.STATE_BACKUP).items()):
        if isinstance(entry.record, StateBackupStatus):
            yield from _find_target_problems(entry.record)


def _find_target_problems(status: StateBackupStatus) -> Iterator[ClusterProblem]:
    if status.error:
        message = f"the backup of the cluster state and images to target {status.target} failed: {status.error}"
        yield build_problem("state-backup-failing", status.target, message, _CHECK_TARGET)
    if status.maintenance_error:
        message = (
            f"checking and pruning the cluster state and images in target {status.target} failed: "
            f"{status.maintenance_error}"
        )
        yield build_problem("state-backup-check-failed", status.target, message, _CHECK_TARGET)
