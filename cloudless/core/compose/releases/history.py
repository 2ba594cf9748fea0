"""Add releases to the history of a project.

A release is a snapshot of all services after a change, so a change to one service also produces a complete release.
Every change to the history has a precondition on the project record, which therefore protects the release records too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.artifacts.kept_releases import RELEASES_MAX
from cloudless.core.compose.names import NAME_ANNOTATION
from cloudless.core.compose.releases.auto_rollback.setup import build_auto_rollback
from cloudless.core.compose.releases.expired_pages import plan_page_deletions
from cloudless.core.compose.releases.restore_points.selection import plan_restore_point, record_start
from cloudless.core.compose.releases.services import (
    Services,
    as_started,
    diff_services,
    get_service_name,
    list_services,
    map_released,
)
from cloudless.core.compose.releases.status import evaluate_release, interrupt
from cloudless.core.model import (
    AutoRollbackState,
    ComposeProjectRecord,
    PointState,
    ReleaseKind,
    ReleaseRecord,
    ReleaseSource,
    ReleaseStatus,
    ReleaseSummary,
    ServiceChange,
    WorkloadRecord,
)
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.registry_images.rollbacks import reject_pulls
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.releases import find_project, find_reverted, get_failed_workload
from cloudless.core.state.restore_points import find_point
from cloudless.core.tasks.task_template import same_task_template
from cloudless.errors import Conflict

RESTART_WINDOW_MS = 30_000
"""The time within which the image updates of one user's restarts belong to the same release."""


@dataclass(frozen=True, slots=True)
class HistoryUpdate:
    """An updated project record. `added` contains the new release records, newest first."""

    project: ComposeProjectRecord
    added: tuple[ReleaseRecord, ...]
    deleted_numbers: tuple[int, ...] = ()

    @property
    def newest(self) -> ReleaseSummary:
        return self.project.releases[-1]

    def build_change(self, view: View) -> Change:
        """Return the change that stores the project record. The caller adds the release records that fit."""
        namespace = self.project.namespace
        key = keys.project(namespace)
        change = Change(
            puts=(PutRecord(key, self.project),),
            deletes=tuple(keys.release(namespace, number) for number in self.deleted_numbers),
            preconditions=(record_unchanged(view, key),),
        )
        return merge_changes(change, plan_page_deletions(view, namespace, self.added, self.deleted_numbers))


def plan_adoption(view: View, namespace: str, now_ms: int) -> HistoryUpdate | None:
    """Record the deployed services as the first release of a project that has no history. No workload is changed."""
    if find_project(view, namespace) is not None or keys.project(namespace) in view.quarantined:
        return None
    if not (services := list_services(view, namespace)):
        return None
    updated_at_ms = max(record.updated_at_ms for record in services.values())
    summary = ReleaseSummary(number=1, kind=ReleaseKind.ADOPTION, created_at_ms=updated_at_ms)
    releases = (evaluate_release(view, namespace, summary, now_ms),)
    project = ComposeProjectRecord(namespace=namespace, name=_find_name(services), releases=releases)
    return HistoryUpdate(project, (_build_release(namespace, 1, services),))


def plan_deployment_release(
    view: View,
    namespace: str,
    services: Services,
    actor: str,
    now_ms: int,
    *,
    is_up: bool,
    applied: Collection[str] = (),
    removed_orphans: Collection[str] = (),
    source: ReleaseSource | None = None,
) -> HistoryUpdate | None:
    """Plan the history update for an apply, after which the project consists of `services`.

    A release is added if the apply changes a service. `compose up` removes orphans before its apply, so for `is_up`, a
    release is also added if a service of the newest release no longer exists. `applied` names the applied workloads.
    """
    if keys.project(namespace) in view.quarantined:
        return None
    adoption = plan_adoption(view, namespace, now_ms)
    deployed, released = list_services(view, namespace), _list_newest_services(view, namespace)
    changes = list_changes(deployed, services)
    if not changes and not (is_up and (released.keys() - services.keys() or _ends_failure(view, namespace, applied))):
        return adoption
    # After `down`, it is more useful to list the differences from the previous release than to list every service.
    removed = {name: record for name, record in released.items() if name not in deployed}
    source = source or _inherit_source(view, namespace, is_up=is_up)
    summary = ReleaseSummary(
        number=0,
        created_at_ms=now_ms,
        created_by=actor,
        changes=list_changes({**deployed, **removed}, services) or changes,
        source=source,
    )
    return add_release(view, namespace, services, summary, adoption, removed_orphans)


def find_deployed_source(view: View, namespace: str) -> ReleaseSource | None:
    project = find_project(view, namespace)
    return project.releases[-1].source if project is not None else None


def _inherit_source(view: View, namespace: str, *, is_up: bool) -> ReleaseSource | None:
    """An edit or an image update keeps the deployed source. After an `up` without a source, the commit is unknown."""
    source = find_deployed_source(view, namespace)
    return replace(source, commit="", is_modified=False, ancestors=()) if source is not None and is_up else source


def list_removed_services(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the services of the newest release that are no longer deployed."""
    deployed = list_services(view, namespace)
    return [record for name, record in _list_newest_services(view, namespace).items() if name not in deployed]


def require_no_later_release(view: View, namespace: str, number: int) -> None:
    """Raise Conflict if a user has submitted a release after release `number`."""
    project = find_project(view, namespace)
    for release in project.releases if project is not None else ():
        is_automatic = release.kind is ReleaseKind.ROLLBACK and release.auto_rollback is not None
        if release.number > number and not is_automatic:
            raise Conflict(
                f"nothing was deployed, because release {release.number} was submitted in the meantime",
                hint="run `cloudless compose history` to see the new release, and then deploy again",
            )


def _ends_failure(view: View, namespace: str, applied: Collection[str]) -> bool:
    """Return whether an unchanged `up` shows that the user has reverted the change that was rolled back.

    It also repeats a restore point whose failure blocks the newest release.
    """
    project, point = find_project(view, namespace), find_point(view, namespace)
    if point is not None and point.is_required and point.state is PointState.FAILED:
        return True
    if (failed := find_reverted(project)) is None:
        has_failed = project is not None and project.releases[-1].status is ReleaseStatus.FAILED
        return has_failed and any(_is_undone(view, namespace, name) for name in applied)
    name = get_failed_workload(failed)
    return name in applied or name not in list_services(view, namespace)


def _is_undone(view: View, namespace: str, name: str) -> bool:
    """Return whether a service alone was rolled back since the newest release."""
    workload, released = view.workloads.get((namespace, name)), _list_newest_services(view, namespace).get(name)
    if workload is None or released is None or not workload.record.rollback_of:
        return False
    return not same_task_template(workload.record.spec, released.spec)


def add_release(
    view: View,
    namespace: str,
    services: Services,
    summary: ReleaseSummary,
    adoption: HistoryUpdate | None = None,
    removed_orphans: Collection[str] = (),
) -> HistoryUpdate:
    """Append a release with the next number, and remove the releases that are no longer retained."""
    project = adoption.project if adoption is not None else find_project(view, namespace)
    project = project or ComposeProjectRecord(namespace=namespace)
    earlier, name = list(project.releases), _find_name(services) or project.name
    number = earlier[-1].number + 1 if earlier else 1
    if earlier:
        evaluated = evaluate_release(view, namespace, earlier[-1], summary.created_at_ms)
        earlier[-1] = interrupt(evaluated, f"release {number} replaced it before all services were ready")
        earlier[-1] = record_start(view, namespace, _drop_wait_notes(earlier[-1]))
    if project.name not in ("", name) and not list_services(view, namespace):
        earlier = []  # A different project now uses the namespace.
    if summary.kind is ReleaseKind.DEPLOYMENT:
        rollback = build_auto_rollback(view, namespace, services, earlier, summary.created_at_ms, removed_orphans)
        summary = replace(summary, auto_rollback=rollback, restore_point=plan_restore_point(view, namespace, services))
    if summary.kind is ReleaseKind.ROLLBACK:
        replaced = (*list_services(view, namespace).values(), *_list_newest_services(view, namespace).values())
        project = reject_pulls(project, replaced, services, number)
    retained = _select_retained([*earlier, replace(summary, number=number)])
    numbers = {release.number for release in retained}
    return HistoryUpdate(
        replace(project, name=name, releases=retained, safe_releases=True),
        (_build_release(namespace, number, services), *(adoption.added if adoption is not None else ())),
        tuple(release.number for release in project.releases if release.number not in numbers),
    )


def join_restarts(view: View, update: HistoryUpdate) -> HistoryUpdate:
    """Extend the previous release if the same `compose restart` created it, which sends one request per service."""
    stored, added = find_project(view, update.project.namespace), update.newest
    if stored is None or not _is_same_restart(stored.releases[-1], added):
        return update
    *earlier, previous = stored.releases
    joined = replace(previous, changes=(*previous.changes, *added.changes), auto_rollback=added.auto_rollback)
    return HistoryUpdate(
        replace(stored, releases=(*earlier, joined)), (replace(update.added[0], number=joined.number),)
    )


def _is_same_restart(previous: ReleaseSummary, added: ReleaseSummary) -> bool:
    services = [change.service for change in added.changes]
    return (
        (previous.kind, previous.status, previous.created_by) == (added.kind, added.status, added.created_by)
        and abs(added.created_at_ms - previous.created_at_ms) < RESTART_WINDOW_MS
        and all(change.fields and change.service not in services for change in previous.changes)
        and not (previous.restore_point or added.restore_point)
        and all("image" in field for change in previous.changes for field in change.fields)
        and (added.auto_rollback is None or added.auto_rollback.target_number != previous.number)
    )


def plan_history_deletion(view: View, namespace: str) -> Change | None:
    """Return the change that deletes a project's history, or None if there is none. Raises Conflict."""
    key = keys.project(namespace)
    if (project := find_project(view, namespace)) is None:
        return None
    if services := list_services(view, namespace):
        raise Conflict(
            f"cannot delete the releases of project {namespace}, because service {', '.join(services)} is deployed",
            hint="run `cloudless compose down -v` to remove the services, their volumes and the releases",
        )
    numbers = [release.number for release in project.releases]
    change = Change(
        deletes=(key, *(keys.release(namespace, number) for number in numbers)),
        preconditions=(record_unchanged(view, key),),
        reason=f"delete the releases in namespace {namespace}",
    )
    return merge_changes(change, plan_page_deletions(view, namespace, (), numbers))


def list_changes(before: Services, after: Services) -> tuple[ServiceChange, ...]:
    return tuple(_list_changes(before, after))


def _list_changes(before: Services, after: Services) -> Iterator[ServiceChange]:
    for name in sorted({*before, *after}):
        if name not in before:
            yield ServiceChange(service=get_service_name(after[name]), action="added")
        elif name not in after:
            yield ServiceChange(service=get_service_name(before[name]), action="removed")
        elif fields := diff_services(before[name], after[name]):
            yield ServiceChange(service=get_service_name(after[name]), action="changed", fields=fields)


def _drop_wait_notes(replaced: ReleaseSummary) -> ReleaseSummary:
    """Only the newest release is rolled back, so a replaced one no longer waits for that."""
    rollback = replaced.auto_rollback
    if rollback is None or rollback.state is not AutoRollbackState.WAITING:
        return replaced
    return replace(replaced, auto_rollback=replace(rollback, notes=()))


def _select_retained(releases: Sequence[ReleaseSummary]) -> tuple[ReleaseSummary, ...]:
    """Return the newest releases. A series of failed releases does not evict the last healthy release."""
    healthy = [release for release in releases if release.status is ReleaseStatus.HEALTHY]
    retained = tuple(releases[-RELEASES_MAX:])
    return (healthy[-1], *retained[1:]) if healthy and healthy[-1] not in retained else retained


def _list_newest_services(view: View, namespace: str) -> Services:
    project = find_project(view, namespace)
    return map_released(view, namespace, project.releases[-1].number) if project is not None else {}


def _build_release(namespace: str, number: int, services: Services) -> ReleaseRecord:
    snapshots = (replace(as_started(services[name]), history=(), traceparent="") for name in sorted(services))
    return ReleaseRecord(namespace=namespace, number=number, services=tuple(snapshots))


def _find_name(services: Services) -> str:
    return next(filter(None, (record.annotations.get(NAME_ANNOTATION) for record in services.values())), "")
