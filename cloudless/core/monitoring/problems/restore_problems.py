"""Derive the problems of volume restores that have failed or cannot find a node."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.model import RestorePhase, VolumeRecord
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.restore_state import build_retry_action, is_data_available


def find_restore_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    for entry in view.entries_of(VolumeRecord).values():
        record = entry.record
        if (restore := record.restore) is None or not may_see(record.namespace):
            continue
        subject = f"{record.namespace}/{record.name}"
        is_intact = is_data_available(view, record) or restore.source.volume != record.name
        is_intact |= bool(restore.source.namespace)
        actions = []
        if restore.phase is RestorePhase.FAILED and restore.upgrade is not None:
            purpose, dismiss = _suggest_alternative(record, is_intact=True)
            fix, actions = f"Run `cloudless up --upgrade-data` again. To {purpose}, run {dismiss}.", [dismiss]
        elif restore.phase is RestorePhase.FAILED:
            retry = build_retry_action(record)
            purpose, alternative = _suggest_alternative(record, is_intact=is_intact)
            fix = f"Fix the cause and run {retry}, or select another backup. To {purpose}, run {alternative}."
            actions = [retry, alternative]
        elif restore.message and not restore.node_id:
            fix = "Add a suitable node, or change the placement of the service. The restore then continues."
        else:
            continue
        yield build_problem(
            "volume-restore-failed",
            subject,
            f"volume {subject} has not been {'upgraded' if restore.upgrade else 'restored'}: {restore.message}",
            fix,
            severity=WARNING if is_intact else ERROR,
            # A download can run for hours before it fails, and the time of the failure is not stored.
            since_ms=0 if restore.phase is RestorePhase.FAILED else restore.ordered_at_ms,
            actions=actions,
            volumes=[subject],
        )


def _suggest_alternative(record: VolumeRecord, *, is_intact: bool) -> tuple[str, ProblemAction]:
    ref = record.namespace, record.name
    if not is_intact:
        return "start with an empty volume if its disk is permanently lost", build_action("volume release", *ref)
    cancel = build_action("backup restore", *ref, arguments=f"{qualified(*ref)} --cancel", kind="backup-restore-cancel")
    return "dismiss the failure", cancel
