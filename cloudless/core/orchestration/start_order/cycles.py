"""Reject dependency cycles between workloads. Cycles are detected even if the workloads are applied separately."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from cloudless.core.model import WorkloadRecord
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, workload_unchanged
from cloudless.errors import FieldViolation, InvalidSpec

Ref = tuple[str, str]


def guard_against_cycles(
    view: View, change: Change, workloads: Iterable[tuple[WorkloadRecord | None, WorkloadRecord]]
) -> Change:
    """Check a workload change for dependency cycles. Also add preconditions, so that a concurrent change cannot create
    a cycle.

    `workloads` contains (before, after) pairs. The preconditions require that every workload that could be part of a
    cycle is unchanged. Raises InvalidSpec if there is a cycle.
    """
    pairs = list(workloads)
    updated = {(after.namespace, after.name): after for _, after in pairs}
    visited: set[Ref] = set()
    problems = []
    for before, after in pairs:
        if not after.spec.after or (before is not None and before.spec.after == after.spec.after):
            continue
        came_from = walk_dependencies(view, updated, (after.namespace, after.name))
        visited.update(came_from)
        if cycle := _find_cycle(came_from, after):
            problems.append(
                FieldViolation(
                    "spec.after",
                    f"this field creates a dependency cycle ({' -> '.join(cycle)}), so none of these workloads could "
                    "start",
                    f"{after.namespace}/{after.name}",
                )
            )
    if problems:
        raise InvalidSpec(problems)
    preconditions = tuple(workload_unchanged(view, *ref) for ref in sorted(visited - updated.keys()))
    return replace(change, preconditions=(*change.preconditions, *preconditions)) if preconditions else change


def walk_dependencies(view: View, updated: Mapping[Ref, WorkloadRecord], start: Ref) -> dict[Ref, Ref]:
    """Find all direct and indirect dependencies of a workload. The result maps each dependency to the workload that
    depends on it.
    """
    came_from: dict[Ref, Ref] = {}
    stack = [start]
    while stack:
        ref = stack.pop()
        existing = view.workloads.get(ref)
        record = updated.get(ref) or (existing.record if existing is not None else None)
        for dependency in record.spec.after if record is not None else ():
            dependency_ref = (ref[0], dependency.workload)
            if dependency_ref not in came_from:
                came_from[dependency_ref] = ref
                stack.append(dependency_ref)
    return came_from


def _find_cycle(came_from: Mapping[Ref, Ref], record: WorkloadRecord) -> list[str]:
    start = record.namespace, record.name
    if start not in came_from:
        return []
    names, ref = [start[1]], came_from[start]
    while ref != start:
        names.append(ref[1])
        ref = came_from[ref]
    return [start[1], *reversed(names)]
