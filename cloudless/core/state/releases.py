"""Look up the stored releases of Compose projects.

This module is separate from `core.compose.releases`, which a coordinator loads only when a project changes.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.core.model import ComposeProjectRecord, ReleaseRecord, ReleaseSummary, WorkloadRecord
from cloudless.core.state.cluster_view import View, find_record, list_records


def is_compose_service(record: WorkloadRecord) -> bool:
    return record.labels.get(PROJECT_LABEL) == record.namespace and ONE_OFF_ANNOTATION not in record.annotations


def has_compose_service(view: View, namespace: str, name: str) -> bool:
    workload = view.workloads.get((namespace, name))
    return workload is not None and is_compose_service(workload.record)


def find_project(view: View, namespace: str) -> ComposeProjectRecord | None:
    project = find_record(view, ComposeProjectRecord, namespace)
    return project if project is not None and project.releases else None


def list_projects(view: View) -> list[ComposeProjectRecord]:
    return [project for project in list_records(view, ComposeProjectRecord) if project.releases]


def find_release(view: View, namespace: str, number: int) -> ReleaseRecord | None:
    return find_record(view, ReleaseRecord, namespace, str(number))


def get_release_revision(view: View, namespace: str, number: int) -> int:
    """Return the revision that has created a release, or 0 if it is not stored. Image digests may be added later."""
    entry = view.entries_of(ReleaseRecord).get((namespace, str(number)))
    return entry.create_revision if entry is not None else 0


def list_released_services(view: View, namespace: str = "") -> Iterator[WorkloadRecord]:
    """Yield the services of every stored release. An empty `namespace` selects all namespaces."""
    for entry in view.entries_of(ReleaseRecord).values():
        if namespace in ("", entry.record.namespace):
            yield from entry.record.services


def find_rolled_back(project: ComposeProjectRecord | None) -> ReleaseSummary | None:
    """Return the failed release if the newest release is its automatic rollback."""
    if project is None or not (project.releases[-1].restored_number and project.releases[-1].auto_rollback):
        return None
    return project.releases[-2]


def find_reverted(project: ComposeProjectRecord | None) -> ReleaseSummary | None:
    """Return the release that the newest release has rolled back, automatically or not, unless it had succeeded."""
    if project is None or len(project.releases) < 2:
        return None
    previous, newest = project.releases[-2:]
    is_reverted = 0 < newest.restored_number < previous.number and not previous.has_succeeded
    return previous if is_reverted else None


def get_failed_workload(release: ReleaseSummary) -> str:
    """Return the workload that has failed a release, or "" if it is unknown."""
    return (release.auto_rollback.failed_workload if release.auto_rollback else "") or release.failed_workload or ""


def is_rollback(view: View, record: WorkloadRecord) -> bool:
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    return bool(record.rollback_of or (project and project.releases[-1].restored_number))


def is_rolled_back_with_release(view: View, record: WorkloadRecord) -> bool:
    """Return whether a workload's rollout belongs to a release, and must therefore not be rolled back separately."""
    project = find_project(view, record.namespace) if record.spec.rollout.rollback_release else None
    if project is None or not is_compose_service(record):
        return False
    newest = project.releases[-1]
    release = find_release(view, record.namespace, newest.number)
    rollouts = {service.name: service.rollout_generation for service in release.services} if release else {}
    return not newest.has_succeeded or rollouts.get(record.name) == record.rollout_generation
