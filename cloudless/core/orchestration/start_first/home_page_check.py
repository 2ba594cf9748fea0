"""Require the new tasks of a release to serve the home pages that the old tasks served just before it.

::

    the leader writes `TaskDesired.baseline_request` ─► the old tasks' agents report `TaskObserved.baseline`
    ─► the leader stores `RolloutRecord.working_pages` ─► new tasks are created with `TaskDesired.required_pages`

No task is replaced until the baseline is stored, so it survives a stop-first update and a leader change. A page without
a result is not required. The task template is not involved, so turning the check on or off restarts nothing.

A first deployment, a rollback and the update of a broken site have no working version that could keep the visitors.
Their tasks get `TaskDesired.awaited_pages` instead, which delay readiness only briefly. While such a page fails, the
agent reports `TaskObserved.page_error`, and the release is not healthy. That never causes an automatic rollback.

Because only working pages are required, a fix for a page that already fails can always be deployed. A task that starts
for a restart, a failover or scaling is checked only while the newest release is deploying or has failed. Previews are
not checked.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.feature_gates import SAFE_DEFAULTS
from cloudless.core.model import (
    BaselineRequest,
    PageError,
    ReleaseStatus,
    RolloutPhase,
    RolloutRecord,
    Route,
    ServiceSpec,
    WorkloadRecord,
)
from cloudless.core.model.service import RouteProtocol
from cloudless.core.network.service_discovery.endpoints import is_serving
from cloudless.core.orchestration.revisions import find_revision, find_rollout
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Task, View, feature_level_of
from cloudless.core.state.preview_catalog import is_production
from cloudless.core.state.releases import find_project, is_compose_service, is_rollback, is_rolled_back_with_release
from cloudless.core.tasks.port_matching import fit_service
from cloudless.core.tasks.probes import is_port_check
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.versions import has_reached

BASELINE_TIMEOUT_S = 30.0
"""Allows for two probes that time out, and for the restart of an agent."""
BASELINE_POLL_S = 0.25
"""A report does not trigger a plan for the other services of the project."""
BASELINE_TASKS_MAX = 10
PAGES_MAX = 8


def build_baseline_requests(view: View, record: WorkloadRecord) -> dict[str, BaselineRequest]:
    """Return the requests for the old tasks by task ID. There are none once the rollout has its baseline."""
    status = _find_status(view, record)
    if (status is not None and not status.awaits_baseline) or not _is_checked_release(view, record):
        return {}
    requests: dict[str, BaselineRequest] = {}
    for task in _list_replicas(view, record):
        if len(requests) < BASELINE_TASKS_MAX and (routes := _list_old_routes(view, record, task)):
            requests[task.id] = BaselineRequest(rollout=record.rollout_generation, routes=routes)
    return requests


def find_working_pages(view: View, record: WorkloadRecord, *, is_overdue: bool) -> tuple[str, ...] | None:
    """Return the pages that work on every old task that has reported, or None to wait for more reports."""
    results = []
    for task_id, request in build_baseline_requests(view, record).items():
        observed = view.tasks[task_id].observed
        if observed and observed.baseline and observed.baseline.rollout == request.rollout:
            results.append(set(observed.baseline.working_pages))
        elif not is_overdue:
            return None
    pages = [route.home_page for route in _select_routes(record.spec.service)] if results else []
    return tuple(page for page in pages if all(page in result for result in results))


def is_baseline_pending(view: View, record: WorkloadRecord) -> bool:
    """Return whether any service of the project awaits a report. Other updates could break its old tasks."""
    if not record.spec.rollout.rollback_release:
        return False
    services = (workload.record for ref, workload in view.workloads.items() if ref[0] == record.namespace)
    return any(find_working_pages(view, service, is_overdue=False) is None for service in services)


def list_required_pages(view: View, record: WorkloadRecord, generation: int) -> tuple[Route, ...]:
    """Return the routes whose home page a task of `generation` must serve before it becomes ready."""
    if generation != record.task_generation or not _is_enabled(record):
        return ()
    status = _find_status(view, record)
    if status is None or status.phase is RolloutPhase.COMPLETED:
        return ()
    return tuple(route for route in _select_routes(record.spec.service) if route.home_page in status.working_pages)


def list_awaited_pages(view: View, record: WorkloadRecord, generation: int) -> tuple[Route, ...]:
    """Return the routes whose home page the newest release awaits from a new task of `generation`."""
    if not _is_enabled(record) or generation != record.task_generation or not is_compose_service(record):
        return ()
    project = find_project(view, record.namespace)
    if project is None or project.releases[-1].status not in (ReleaseStatus.DEPLOYING, ReleaseStatus.FAILED):
        return ()
    if not has_reached(feature_level_of(view), SAFE_DEFAULTS) or not is_production(view, record.namespace):
        return ()
    return () if list_required_pages(view, record, generation) else _select_routes(record.spec.service)


def find_page_error(view: View, record: WorkloadRecord) -> PageError | None:
    """Return an awaited page that has not worked yet on a current task. An overdue page takes precedence."""
    if not _is_enabled(record):
        return None
    pages = {route.home_page for route in _select_routes(record.spec.service)}
    tasks = (task for task in _list_replicas(view, record) if task.desired.task_generation == record.task_generation)
    errors = (task.observed.page_error for task in tasks if task.observed and task.desired.awaited_pages)
    current = (error for error in errors if error is not None and error.page in pages)
    return max(current, key=lambda error: error.is_overdue, default=None)


def plan_page_checks(view: View, record: WorkloadRecord, term: int) -> Iterator[Change]:
    """Yield the changes that add or remove the baseline requests and the checked pages of existing tasks."""
    if record.spec.readiness_probe is None:
        return
    requests = build_baseline_requests(view, record) if record.rollout_generation else {}
    for task in _list_replicas(view, record):
        desired = task.desired
        request = requests.get(task.id)
        pages = desired.required_pages
        # An outdated task keeps its pages, so that a rejected version gets no traffic during its rollback.
        if pages and not requests and desired.task_generation == record.task_generation:
            pages = list_required_pages(view, record, desired.task_generation)
        awaited = desired.awaited_pages
        if awaited and desired.task_generation == record.task_generation:  # A corrected route restarts no task.
            awaited = _select_routes(record.spec.service) if _is_enabled(record) else ()
        if (request, pages, awaited) != (desired.baseline_request, desired.required_pages, desired.awaited_pages):
            key = keys.task_desired(task.id)
            updated = replace(desired, baseline_request=request, required_pages=pages, awaited_pages=awaited, term=term)
            yield Change(
                puts=(PutRecord(key, updated),),
                preconditions=(Precondition(key, task.desired_revision),),
                reason=f"update the home page check of {task.id}",
                routine=True,
            )


def _is_enabled(record: WorkloadRecord) -> bool:
    rollout, probe = record.spec.rollout, record.spec.readiness_probe
    return rollout.rollback_release and not rollout.skip_home_page_check and probe is not None and is_port_check(probe)


def _is_checked_release(view: View, record: WorkloadRecord) -> bool:
    return (
        _is_enabled(record)
        and is_rolled_back_with_release(view, record)
        and not is_rollback(view, record)
        and is_production(view, record.namespace)
    )


def _find_status(view: View, record: WorkloadRecord) -> RolloutRecord | None:
    stored = find_rollout(view, record)
    return stored.record if stored and stored.record.rollout == record.rollout_generation else None


def _list_replicas(view: View, record: WorkloadRecord) -> list[Task]:
    tasks = sorted(tasks_of(view, record.namespace, record.name), key=lambda task: task.id)
    return [task for task in tasks if task.active and task.desired.workload_uid == record.uid and not task.desired.run]


def _list_old_routes(view: View, record: WorkloadRecord, task: Task) -> tuple[Route, ...]:
    """Return the routes as they reach a ready task of another version."""
    if not is_serving(task):
        return ()
    revision = find_revision(view, record, task.desired.task_generation)
    if revision is None or same_task_template(revision.spec, record.spec):
        return ()
    return _select_routes(fit_service(record.spec, revision.spec))


def _select_routes(service: ServiceSpec) -> tuple[Route, ...]:
    routes = [route for route in service.routes if not route.redirect and route.protocol is not RouteProtocol.GRPC]
    return tuple(routes[:PAGES_MAX])
