"""Keep the clients of a project's data stopped while a rollback replaces that data.

The services remain in the service map without a ready task, so the proxies hold their requests.
"""

from __future__ import annotations

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import DataRollbackPhase, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project
from cloudless.core.state.restore_points import has_baseline
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

_HOLDING_PHASES = (DataRollbackPhase.DRAINING, DataRollbackPhase.STOPPING, DataRollbackPhase.STARTING)


def describe_rollback_hold(view: View, record: WorkloadRecord) -> Wait:
    """Return why a workload must have no task, or "". An unused version stops early, before it can become ready."""
    project = find_project(view, record.namespace)
    request = project.data_rollback if project is not None else None
    if project is None or request is None:
        return NO_WAIT
    is_pending = (request.is_automatic or request.is_active) and request.replaced_number == project.releases[-1].number
    if request.phase not in _HOLDING_PHASES and not (is_pending and has_baseline(view, record.namespace)):
        return NO_WAIT
    is_new_command = ONE_OFF_ANNOTATION in record.annotations and not view.tasks_of(record.namespace, record.name)
    if record.name not in request.workloads and not is_new_command:
        return NO_WAIT
    return WaitReason.VOLUME_BUSY.describe(f"the data of release {request.target_number} is being restored")
