"""What applying manifests would do, as messages: fields that change, tasks that start, stop or find no node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cloudless.coordinator.api.storage.change_warnings import find_spec_warnings
from cloudless.coordinator.identity.caller import may_see
from cloudless.core.exposure.changes import diff_defaults, tell_interruptions
from cloudless.core.manifest import WorkloadManifest, diff_fields, diff_values
from cloudless.core.model import TaskDesired, WorkloadRecord
from cloudless.core.orchestration import SpecChange, preview_workloads
from cloudless.core.scheduling import Diagnosis
from cloudless.core.state import View, Workload
from cloudless.core.volumes.writer_warnings import find_writer_warnings
from cloudless.rpc.v1 import workload_pb2 as pb

ELSEWHERE = "another namespace"
"""Stands for the workload of a task that the caller may not know of."""
NOT_COMPARED = "values that are hidden from viewers were not compared; run the plan as an operator to compare them"


@dataclass(frozen=True, slots=True)
class Wanted:
    """One manifest, what is held under its name, what it would write, and the word for what it would do.

    `kept_defaults` are the fields (path, value, today's default) that follow older defaults. For a viewer, the
    manifest and the stored workload are both redacted, and `has_hidden_values` says whether that hid anything.
    """

    manifest: WorkloadManifest
    held: Workload | None
    change: SpecChange
    action: str
    kept_defaults: tuple[tuple[str, str, str], ...] = ()
    has_hidden_values: bool = False


def plan_manifests(view: View, wanted: Sequence[Wanted], now_ms: int) -> list[pb.PlannedWorkload]:
    """Return what would be done first for each, as the leader would decide it from this view."""
    previews = preview_workloads(view, [each.change for each in wanted], now_ms)
    writers = find_writer_warnings(
        view, [(each.held.record if each.held else None, each.change.record) for each in wanted]
    )
    return [
        pb.PlannedWorkload(
            namespace=each.manifest.namespace,
            name=each.manifest.name,
            action=each.action,
            fields=_to_fields(_diff(each)),
            starts=[_to_planned(task, each.change.record) for task in preview.starts],
            stops=[_to_planned(task, each.change.record) for task in preview.stops],
            unplaced=to_diagnoses(preview.plan.unplaced),
            waiting=preview.plan.waiting,
            kept_defaults=_to_fields(each.kept_defaults),
            warnings=(*writers.get((each.manifest.namespace, each.manifest.name), ()), *_find_warnings(view, each)),
        )
        for each, preview in zip(wanted, previews, strict=True)
    ]


def _find_warnings(view: View, wanted: Wanted) -> tuple[str, ...]:
    after = wanted.change.record
    if wanted.held is None:
        return find_spec_warnings(view, None, after.spec, ())
    before = wanted.held.record
    of_spec = find_spec_warnings(view, before, after.spec, diff_fields(before.spec, after.spec))
    return (*of_spec, *tell_interruptions(before, after), *([NOT_COMPARED] if wanted.has_hidden_values else []))


def to_diagnoses(unplaced: Iterable[tuple[int, Diagnosis]]) -> list[pb.SlotDiagnosis]:
    """Return why slots have no node. Thousands may have one reason, which is written once."""
    written: dict[Diagnosis, pb.SlotDiagnosis] = {}
    found = []
    for slot, diagnosis in unplaced:
        alike = written.get(diagnosis) or written.setdefault(diagnosis, _to_diagnosis(diagnosis))
        one = pb.SlotDiagnosis(slot=slot)
        one.MergeFrom(alike)
        found.append(one)
    return found


def _to_diagnosis(diagnosis: Diagnosis) -> pb.SlotDiagnosis:
    return pb.SlotDiagnosis(
        text=diagnosis.text,
        nodes_total=diagnosis.nodes_total,
        reasons=[pb.ReasonCount(reason=reason, count=count) for reason, count in diagnosis.reasons],
        nearest=[pb.NearMiss(node_id=node_id, obstacles=obstacles) for node_id, obstacles in diagnosis.nearest],
    )


def _diff(wanted: Wanted) -> tuple[tuple[str, str, str], ...]:
    """Return the fields that change."""
    before, after = wanted.held.record if wanted.held else None, wanted.change.record
    unwritten = diff_defaults(after.spec, before.defaults_level, after.defaults_level) if before else ()
    return diff_values(before.spec if before else None, after.spec, after.defaults_level) + unwritten


def _to_fields(differing: Iterable[tuple[str, str, str]]) -> list[pb.PlannedField]:
    return [pb.PlannedField(path=path, before=before, after=after) for path, before, after in differing]


def _to_planned(task: TaskDesired, record: WorkloadRecord) -> pb.PlannedTask:
    if not may_see(task.namespace):
        return pb.PlannedTask(reason="makes room", workload=ELSEWHERE)
    foreign = (task.namespace, task.workload) != (record.namespace, record.name)
    return pb.PlannedTask(
        task_id=task.id,
        slot=task.slot,
        node_id=task.node_id,
        reason=task.reason,
        workload=f"{task.namespace}/{task.workload}" if foreign else "",
    )
