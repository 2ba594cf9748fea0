"""Find the releases that must wait for undo snapshots.

Here, a release is a new workload or a new task template. It is pending until the scheduler has acted on it. Any
workload may migrate a database over the network, so a release waits for all protected volumes in its namespace.
"""

from __future__ import annotations

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import ImagePullPolicy, WorkloadRecord
from cloudless.core.orchestration.revisions import find_revision, find_rollout
from cloudless.core.orchestration.start_order.conditions import needs_snapshot
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import is_rollback
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.volumes.claims import list_stored_volumes


def list_pending_releases(view: View, namespace: str) -> dict[str, WorkloadRecord]:
    """Return the workloads that have a pending release, keyed by the ID of the release."""
    records = (view.workloads[ref].record for ref in sorted(ref for ref in view.workloads if ref[0] == namespace))
    return {
        f"{record.uid}:{record.rollout_generation}": record
        for record in records
        if is_rollout_pending(view, record) and _is_release(view, record)
    }


def list_waiting_releases(view: View, namespace: str) -> frozenset[str]:
    """Return the IDs of the pending releases that a protected volume has not admitted yet."""
    records = (volume.record for volume in list_stored_volumes(view, namespace))
    protected = [record for record in records if record.protection is not None and record.node_id]
    pending = list_pending_releases(view, namespace)
    return frozenset(id for id in pending if any(id not in record.admitted_releases for record in protected))


def list_snapshot_dependents(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the workloads whose new tasks cannot start after a failed snapshot."""
    records = (view.workloads[ref].record for ref in sorted(ref for ref in view.workloads if ref[0] == namespace))
    return [record for record in records if needs_snapshot(view, record)]


def is_rollout_pending(view: View, record: WorkloadRecord) -> bool:
    """Return whether the scheduler has yet to act on a workload's newest template."""
    if record.deleted_at_ms:
        return False
    if record.rollout_generation:
        rollout = find_rollout(view, record)
        return rollout is None or rollout.record.rollout != record.rollout_generation
    tasks = (view.tasks[task_id] for task_id in sorted(view.tasks_of(record.namespace, record.name)))
    return record.generation == 1 and not any(task.desired.workload_uid == record.uid for task in tasks)


def _is_release(view: View, record: WorkloadRecord) -> bool:
    """Exclude rollbacks, restarts and one-off commands, so that troubleshooting does not evict the needed snapshot."""
    if is_rollback(view, record) or ONE_OFF_ANNOTATION in record.annotations:
        return False
    if not record.rollout_generation:
        return not record.spec.schedule  # A scheduled workload often has no tasks, so it would appear to be new.
    previous = find_revision(view, record, record.history[-1]) if record.history else None
    is_restart = previous is not None and same_task_template(previous.spec, record.spec)
    return not is_restart or record.spec.image_pull_policy is ImagePullPolicy.ALWAYS
