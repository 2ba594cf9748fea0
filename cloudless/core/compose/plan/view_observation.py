"""Build the observed state of a Compose project from a coordinator's view."""

from __future__ import annotations

from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import group_workloads
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.runs.status import find_pre_deploy_error
from cloudless.core.orchestration.status_summary import summarize_workload
from cloudless.core.state.cluster_view import View


def observe_project(view: View, namespace: str, name: str = "") -> ObservedProject:
    """Return the project in a namespace. Raises Conflict if the project is not named `name`."""
    records = (workload.record for workload in view.workloads.values() if workload.record.namespace == namespace)
    workloads = [_observe_workload(view, record) for record in sorted(records, key=lambda record: record.name)]
    return group_workloads(namespace, workloads, name)


def _observe_workload(view: View, record: WorkloadRecord) -> ObservedWorkload:
    summary = summarize_workload(view, record.namespace, record.name)
    exited = summary.completed + summary.ended_failed
    return ObservedWorkload(
        record=record,
        state=summary.state.value,
        active=summary.active,
        exited=exited,
        prefetch_failures=summary.prefetch_failures,
        has_failed_pre_deploy=bool(find_pre_deploy_error(view, record)),
    )
