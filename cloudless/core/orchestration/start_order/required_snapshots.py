"""Decide whether a workload's new tasks must not start without an undo snapshot.

If a snapshot fails, the leader admits the release with a warning. If the snapshot is required, the leader also stores
the error in the volume and retries. The error acts as a failed start condition, so the old tasks keep running.
"""

from __future__ import annotations

from collections.abc import Callable

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import PointState, StartCondition, WorkloadRecord
from cloudless.core.orchestration.runs.status import needs_pre_deploy
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import is_compose_service, is_rollback
from cloudless.core.state.restore_points import find_point
from cloudless.core.text.restore_points import SKIP_SETTING
from cloudless.core.volumes.claims import list_stored_volumes


def requires_snapshot(view: View, record: WorkloadRecord) -> bool:
    """By default, only the migrations of safe releases require a snapshot. A rollback never does."""
    rollout = record.spec.rollout
    if not (rollout.rollback_release if rollout.require_snapshot is None else rollout.require_snapshot):
        return False
    if record.deleted_at_ms or record.spec.schedule or ONE_OFF_ANNOTATION in record.annotations:
        return False
    return not is_rollback(view, record) and (rollout.require_snapshot or _is_migration(view, record))


def describe_snapshot_failure(view: View, namespace: str) -> str:
    for volume in list_stored_volumes(view, namespace):
        if volume.record.protection is not None and volume.record.node_id and volume.record.snapshot_error:
            return (
                f"the snapshot of volume {volume.record.name} has failed: {volume.record.snapshot_error}; "
                "fix the cause and deploy again, or set `rollout.requireSnapshot` to false to start without a snapshot"
            )
    return ""


def describe_point_failure(view: View, record: WorkloadRecord, has_started: Callable[[], bool]) -> str:
    """Return why no service of a release may be updated, or "". After a failed refresh, rollouts have started."""
    point = find_point(view, record.namespace)
    if point is None or point.state is not PointState.FAILED or not point.is_required:
        return ""
    if not is_compose_service(record) or (record.name not in point.workloads and has_started()):
        return ""
    return (
        f"the restore point has failed: {point.error}; fix the cause and deploy again, or set "
        f"{SKIP_SETTING} to start without one"
    )


def _is_migration(view: View, record: WorkloadRecord) -> bool:
    others = (workload.record for ref, workload in view.workloads.items() if ref[0] == record.namespace)
    conditions = (entry.condition for other in others for entry in other.spec.after if entry.workload == record.name)
    return needs_pre_deploy(view, record) or StartCondition.COMPLETED in conditions
