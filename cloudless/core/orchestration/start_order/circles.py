"""Refuse workloads that would wait for each other for ever, when they are applied: together, or one after the other."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import WorkloadRecord
from cloudless.core.plan import Change, Precondition
from cloudless.core.state.view import View
from cloudless.errors import InvalidSpec, Problem

Ref = tuple[str, str]


def in_order(view: View, change: Change, workloads: Iterable[tuple[WorkloadRecord | None, WorkloadRecord]]) -> Change:
    """Return the change so that no circle can come of another one at the same time. Raises InvalidSpec for a circle.

    `workloads` are (before, after). What a circle could lead through has to be as it was seen.
    """
    pairs = list(workloads)
    written = {(after.namespace, after.name): after for _, after in pairs}
    looked_at: set[Ref] = set()
    problems = []
    for before, after in pairs:
        if not after.spec.after or (before is not None and before.spec.after == after.spec.after):
            continue
        came_from = _follow(view, written, (after.namespace, after.name))
        looked_at.update(came_from)
        if circle := _find_circle(came_from, after):
            problems.append(Problem("spec.after", f"is a circle: {' -> '.join(circle)}; none of them could start"))
    if problems:
        raise InvalidSpec(problems)
    seen = tuple(_as_seen(view, ref) for ref in sorted(looked_at - written.keys()))
    return replace(change, preconditions=(*change.preconditions, *seen)) if seen else change


def _follow(view: View, written: Mapping[Ref, WorkloadRecord], start: Ref) -> dict[Ref, Ref]:
    """Return every workload that comes before `start`, each with the one that led to it."""
    came_from: dict[Ref, Ref] = {}
    ahead = [start]
    while ahead:
        ref = ahead.pop()
        held = view.workloads.get(ref)
        record = written.get(ref) or (held.record if held is not None else None)
        for one in record.spec.after if record is not None else ():
            named = (ref[0], one.workload)
            if named not in came_from:
                came_from[named] = ref
                ahead.append(named)
    return came_from


def _find_circle(came_from: Mapping[Ref, Ref], record: WorkloadRecord) -> list[str]:
    start = record.namespace, record.name
    if start not in came_from:
        return []
    names, ref = [start[1]], came_from[start]
    while ref != start:
        names.append(ref[1])
        ref = came_from[ref]
    return [start[1], *reversed(names)]


def _as_seen(view: View, ref: Ref) -> Precondition:
    held = view.workloads.get(ref)
    return Precondition(keys.workload(*ref), held.mod_revision if held is not None else 0)
