"""Derive the problems of volume restores that have failed or cannot find a node."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.keys import Kind
from cloudless.core.model import RestorePhase, VolumeRecord
from cloudless.core.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.restore_state import format_retry_command, is_data_available


def find_restore_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    for entry in view.entries_of(Kind.VOLUME).values():
        record = entry.record
        if not isinstance(record, VolumeRecord) or (restore := record.restore) is None or not may_see(record.namespace):
            continue
        subject, argument = f"{record.namespace}/{record.name}", qualified(record.namespace, record.name)
        is_intact = is_data_available(view, record) or restore.source.volume != record.name
        if restore.phase is RestorePhase.FAILED:
            alternative = (
                f"To dismiss the failure, run `cloudless backup restore {argument} --cancel`."
                if is_intact
                else f"To start with an empty volume instead, run `cloudless volume release {argument}`."
            )
            fix = f"Fix the cause and run {format_retry_command(record)}, or select another backup. {alternative}"
        elif restore.message and not restore.node_id:
            fix = "Add a suitable node, or change the placement of the workload. The restore then continues."
        else:
            continue
        yield build_problem(
            "volume-restore-failed",
            subject,
            f"volume {subject} has not been restored: {restore.message}",
            fix,
            severity=WARNING if is_intact else ERROR,
            since_ms=restore.ordered_at_ms,
            volumes=[subject],
        )
