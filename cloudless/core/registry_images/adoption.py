"""Pin workloads that were deployed without digests to the images that they already run.

Each task is first pinned to the image of its own container. The workload follows only if all its tasks have the same
digest. No generation changes, so nothing restarts.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.model import Record, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import find_revision
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Task, View, record_unchanged
from cloudless.core.state.releases import find_project, find_release, is_compose_service
from cloudless.core.tasks.registry_digests import Digests, read_digests, with_digests


def list_image_tasks(view: View, record: WorkloadRecord, image: str) -> list[Task]:
    """Return the workload's active tasks that use a registry tag."""
    tasks = (task for task in tasks_of(view, record.namespace, record.name) if task.active)
    pulled = (task for task in tasks if not task.desired.spec.image_digest)
    return [task for task in pulled if normalize_image(task.desired.spec.image) == image]


def plan_task_adoption(task: Task, digest: str) -> Change:
    key = keys.task_desired(task.id)
    return Change(
        puts=(PutRecord(key, replace(task.desired, spec=replace(task.desired.spec, registry_digest=digest))),),
        preconditions=(Precondition(key, task.desired_revision),),
        reason=f"record the image digest of task {task.id}",
    )


def plan_workload_adoption(view: View, record: WorkloadRecord, digests: Digests) -> list[Change]:
    """Return the changes to commit in order. The workload is last, so an interrupted adoption is repeated.

    Revisions and releases with the same tag get the digest too. A rollback would otherwise return to the tag. They may
    not fit in one transaction, so only the newest release is written together with the workload.
    """
    workload = keys.workload(record.namespace, record.name), replace(record, spec=_fill(record.spec, digests))
    releases = list(_fill_releases(view, record, digests))
    groups = [[write] for write in (*_fill_revisions(view, record, digests), *releases[:-1])]
    unchanged = Precondition(workload[0], view.workloads[record.namespace, record.name].mod_revision)
    return [
        Change(
            puts=tuple(PutRecord(*write) for write in writes),
            preconditions=(
                unchanged,
                *(record_unchanged(view, key) for key, _ in writes if key != workload[0]),
            ),
            reason=f"record the image digests of workload {record.namespace}/{record.name}",
        )
        for writes in (*groups, [*releases[-1:], workload])
    ]


def _fill(spec: WorkloadSpec, digests: Digests) -> WorkloadSpec:
    return with_digests(spec, {image: digest or digests.get(image, "") for image, digest in read_digests(spec).items()})


def _fill_revisions(view: View, record: WorkloadRecord, digests: Digests) -> Iterator[tuple[str, Record]]:
    for generation in record.history:
        revision = find_revision(view, record, generation)
        if revision is not None and (spec := _fill(revision.spec, digests)) != revision.spec:
            yield keys.revision(record.namespace, record.name, generation), replace(revision, spec=spec)


def _fill_releases(view: View, record: WorkloadRecord, digests: Digests) -> Iterator[tuple[str, Record]]:
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    for summary in project.releases if project is not None else ():
        if (release := find_release(view, record.namespace, summary.number)) is not None:
            services = tuple(
                replace(service, spec=_fill(service.spec, digests)) if service.name == record.name else service
                for service in release.services
            )
            if services != release.services:
                yield keys.release(record.namespace, release.number), replace(release, services=services)
