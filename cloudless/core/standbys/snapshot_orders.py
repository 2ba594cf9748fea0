"""Determine the undo snapshots that a namespace needs now, and record the result of taking them.

Protected volumes get a snapshot before every release, and the volumes of a restore point get one when it is pending or
being refreshed. A snapshot is recorded in the transaction that admits its releases. Users see only recorded snapshots,
so a capture that finishes late, or that a former leader requested, is never presented as the state before a release.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.model import (
    EventRecord,
    PointState,
    ReleaseSummary,
    RestorePoint,
    Severity,
    UndoSnapshot,
    VolumeRecord,
    WorkloadRecord,
)
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.standbys.groups import is_pooled
from cloudless.core.standbys.pending_releases import list_pending_releases, list_snapshot_dependents
from cloudless.core.standbys.snapshot_retention import (
    add_snapshot,
    list_pinned_ids,
    map_dropped_directories,
    select_base,
)
from cloudless.core.standbys.switch_records import build_directory_id
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.releases import find_project, is_compose_service
from cloudless.core.state.restore_points import find_snapshot, list_new_tasks
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume, write_records

LABEL_WORKLOADS_MAX = 3
ERROR_LENGTH_MAX = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotOrder:
    """The `volumes` to capture for the releases `waiting`, or for the point of `release`. There may be none.

    The `protected` volumes admit all `pending` releases afterward. With `is_retry`, an earlier attempt has failed.
    """

    namespace: str
    label: str
    volumes: tuple[StoredVolume, ...]
    protected: tuple[StoredVolume, ...]
    pending: tuple[str, ...]
    waiting: frozenset[str]
    release: ReleaseSummary | None
    is_retry: bool

    @property
    def point(self) -> RestorePoint | None:
        return self.release.restore_point if self.release is not None else None

    def continues(self, earlier: SnapshotOrder) -> bool:
        """Return whether the snapshots that were requested for an earlier order also fulfill this one."""
        return earlier.waiting <= self.waiting and self._identify() == earlier._identify()

    def _identify(self) -> object:
        release = (self.release.number, self.point.state) if self.release and self.point else None
        return release, self.is_retry, [volume.record.id for volume in self.volumes]


class Outcome(NamedTuple):
    """The result for one volume. `base_id` is the earlier copy that was used up."""

    error: str = ""
    is_copy: bool = False
    is_omitted: bool = False
    size_bytes: int = 0
    base_id: str = ""


def find_order(view: View, namespace: str, protected: Sequence[StoredVolume]) -> SnapshotOrder | None:
    """`protected` has the volumes of the namespace's protected groups."""
    release, pending = (
        _find_waiting_release(view, namespace),
        list_pending_releases(view, namespace) if protected else {},
    )
    admitted = [set(volume.record.admitted_releases) for volume in protected]
    waiting = {id: record for id, record in pending.items() if not any(id in ids for ids in admitted)}
    has_error = any(volume.record.snapshot_error for volume in protected)
    if release is None and not has_error and all(pending.keys() <= ids for ids in admitted):
        return None
    dependents = list_snapshot_dependents(view, namespace) if has_error and not waiting and release is None else []
    pooled = (volume for volume in protected if (waiting or dependents) and is_pooled(view, volume.record))
    point = release.restore_point if release is not None else None
    own = (find_volume(view, namespace, name) for name in ((*point.volumes, *point.omitted) if point else ()))
    volumes = {volume.record.name: volume for volume in (*pooled, *own) if volume is not None}
    label = f"release {release.number}" if release else _describe(view, namespace, dependents or [*waiting.values()])
    return SnapshotOrder(
        namespace=namespace,
        # The other workloads of a release whose snapshot is repeated may have started already.
        label=f"the migration of {label}" if dependents else label,
        volumes=tuple(volumes[name] for name in sorted(volumes)),
        protected=tuple(protected),
        pending=tuple(pending),
        waiting=frozenset(waiting),
        release=release,
        is_retry=bool(dependents),
    )


def select_base_id(view: View, order: SnapshotOrder, record: VolumeRecord) -> str:
    """Return the copy of a volume that the order updates instead of starting a new one, or ""."""
    if order.point is not None and order.point.state is PointState.REFRESHING:
        return order.point.snapshot_id
    return select_base(record, list_pinned_ids(view, order.namespace))


def record_outcomes(
    view: View, order: SnapshotOrder, snapshot_id: str, captured_at_ms: int, outcomes: Mapping[str, Outcome]
) -> Change:
    """Record the snapshots, and let the releases start unless they require a snapshot that has failed.

    `outcomes` is keyed by volume name.
    """
    point = _complete_point(view, order, snapshot_id, captured_at_ms, outcomes)
    template = UndoSnapshot(
        number=_select_number(order), id=snapshot_id, source_id="", captured_at_ms=captured_at_ms, label=order.label
    )
    is_required = point.is_required if point else bool(list_snapshot_dependents(view, order.namespace))
    volumes = {volume.record.name: volume for volume in (*order.protected, *order.volumes)}
    pinned_ids, protected_names = list_pinned_ids(view, order.namespace), {v.record.name for v in order.protected}
    updated = []
    dropped: dict[str, str] = {}
    for name, volume in volumes.items():
        record, outcome = volume.record, outcomes.get(name)
        if outcome is not None:
            is_useful = not outcome.error and not (outcome.is_copy and point and point.state is PointState.FAILED)
            added = _build_snapshot(record, template, outcome) if is_useful else None
            replaced_id = order.point.snapshot_id if order.point and order.point.snapshot_id else outcome.base_id
            record = add_snapshot(record, added, replaced_id, pinned_ids)
        if name in protected_names:
            error = outcome.error if outcome is not None and is_required and point is None else ""
            record = replace(record, admitted_releases=order.pending, snapshot_error=error)
        updated.append(replace(volume, record=record))
        dropped |= map_dropped_directories(view, volume.record, record)
    change = replace(write_records(updated, f"{order.label} no longer waits for snapshots"), routine=True)
    failures = [(volumes[name].record, outcome.error) for name, outcome in outcomes.items() if outcome.error]
    events = (_build_event(order, *failure, captured_at_ms, is_required=is_required) for failure in failures[:1])
    changes = [change, Change(puts=tuple(events)), *([write_point(view, order.namespace, point)] if point else [])]
    return schedule_deletion(view, dropped, merge_changes(*changes))


def write_point(view: View, namespace: str, point: RestorePoint) -> Change:
    """Return the change that updates the restore point of a project's newest release."""
    project, key = find_project(view, namespace), keys.project(namespace)
    assert project is not None, "only a Compose project has restore points"
    *earlier, newest = project.releases
    return Change(
        puts=(PutRecord(key, replace(project, releases=(*earlier, replace(newest, restore_point=point)))),),
        preconditions=(record_unchanged(view, key),),
        reason=f"the restore point of release {newest.number} in project {namespace} is {point.state.value.lower()}",
    )


def apply_outcomes(point: RestorePoint, outcomes: Mapping[str, Outcome]) -> RestorePoint:
    """Sort a point's volumes by whether they were omitted, and set its `error` if one of them has failed."""
    names = sorted((*point.volumes, *point.omitted))
    results = {name: outcomes.get(name, Outcome("it no longer exists")) for name in names}
    errors = (
        f"volume {describe_volume_name(name)}: {result.error}" for name, result in results.items() if result.error
    )
    return replace(
        point,
        volumes=tuple(name for name in names if not results[name].is_omitted),
        omitted=tuple(name for name in names if results[name].is_omitted),
        error=next(errors, "")[:ERROR_LENGTH_MAX],
    )


def _find_waiting_release(view: View, namespace: str) -> ReleaseSummary | None:
    project = find_project(view, namespace)
    point = project.releases[-1].restore_point if project is not None else None
    is_waiting = point is not None and point.state in (PointState.PENDING, PointState.REFRESHING)
    return project.releases[-1] if project is not None and is_waiting else None


def _complete_point(
    view: View, order: SnapshotOrder, snapshot_id: str, captured_at_ms: int, outcomes: Mapping[str, Outcome]
) -> RestorePoint | None:
    if order.release is None or order.point is None:
        return None
    point = apply_outcomes(order.point, outcomes)
    if not point.error and list_new_tasks(view, order.namespace, order.release):
        point = replace(point, error="the release had started before the snapshots were complete", is_required=False)
    if point.error:
        return replace(point, state=PointState.FAILED, snapshot_id="", baseline=None)
    return replace(point, state=PointState.TAKEN, snapshot_id=snapshot_id, captured_at_ms=captured_at_ms)


def _select_number(order: SnapshotOrder) -> int:
    """A refreshed snapshot keeps its number."""
    records = [volume.record for volume in (*order.protected, *order.volumes)]
    refreshed = (find_snapshot(record, order.point.snapshot_id) for record in records if order.point is not None)
    highest = max((snapshot.number for record in records for snapshot in record.undo_snapshots), default=0)
    return next((snapshot.number for snapshot in refreshed if snapshot is not None), highest + 1)


def _build_snapshot(record: VolumeRecord, template: UndoSnapshot, outcome: Outcome) -> UndoSnapshot:
    return replace(
        template,
        source_id=record.id,
        directory_id=build_directory_id(record.id, template.id) if outcome.is_copy else "",
        size_bytes=outcome.size_bytes,
        is_omitted=outcome.is_omitted,
    )


def _build_event(
    order: SnapshotOrder, record: VolumeRecord, error: str, now_ms: int, *, is_required: bool
) -> PutRecord:
    effect = "cannot continue" if is_required else "starts"
    event = EventRecord(
        id=f"{now_ms:013d}-{record.id}",
        at_ms=now_ms,
        kind="VolumeSnapshotFailed",
        subject=f"volume/{record.namespace}/{record.name}",
        message=f"{order.label} {effect} without a snapshot of volume {record.name}: {error}",
        severity=Severity.WARNING,
    )
    return PutRecord(keys.event(event.id), event)


def _describe(view: View, namespace: str, workloads: Collection[WorkloadRecord]) -> str:
    project = find_project(view, namespace)
    if project is not None and any(map(is_compose_service, workloads)):
        return f"release {project.releases[-1].number}"
    labels = [f"{record.name} generation {record.rollout_generation or 1}" for record in workloads]
    omitted = len(labels) - LABEL_WORKLOADS_MAX
    return ", ".join(labels[:LABEL_WORKLOADS_MAX]) + (f" and {omitted} more" if omitted > 0 else "")
