"""Create silences, and mark the problems that they cover."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.core.model import Silence, SilenceList
from cloudless.core.monitoring.cluster_problem import CRITICAL, ClusterProblem
from cloudless.core.monitoring.problem_groups.faults import is_worse, key_of
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup
from cloudless.core.state.cluster_view import View, find_record
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

DURATION_MIN_S, DURATION_MAX_S = 60, 90 * 86_400
REASON_LENGTH_MAX = 200
SILENCES_MAX = 100
SILENCES_PER_NAMESPACE_MAX = 20
OUTAGES_MAX = 2000
"""The maximum number of outages that all silences list together. It bounds the size of the record."""


def read_silences(view: View, now_ms: int) -> SilenceList:
    """Return the stored record without the silences that have expired."""
    stored = find_record(view, SilenceList) or SilenceList()
    return replace(stored, silences=tuple(silence for silence in stored.silences if silence.until_ms > now_ms))


def check_silence(duration_s: int, reason: str) -> None:
    problems = []
    if not DURATION_MIN_S <= duration_s <= DURATION_MAX_S:
        problems.append(FieldViolation("duration", "must be from 1 minute to 90 days"))
    if not reason.strip() or len(reason) > REASON_LENGTH_MAX or not reason.isprintable():
        problems.append(FieldViolation("reason", f"must be one line of 1 to {REASON_LENGTH_MAX} characters"))
    if problems:
        raise InvalidSpec(problems)


def build_silence(problem: ClusterProblem, problems: Sequence[ClusterProblem]) -> Silence:
    """Build a silence for the current extent of a fault. `problems` is the result of `arrange_problems`."""
    fault = key_of(problem)
    ids = {other.id for other in problems if key_of(other) == fault}
    covered = [other for other in problems if other.id in ids or other.group in ids]
    return Silence(
        problem_id=problem.id,
        fault=fault,
        namespace=problem.namespace,
        severity=ProblemGroup(problem, covered).severity,
        outages=tuple(sorted({key_of(other) for other in covered if other.severity == CRITICAL})),
    )


def add_silence(existing: SilenceList, silence: Silence) -> SilenceList:
    """Add a silence, or replace the silence of the same fault. Raises Conflict if a limit is exceeded."""
    silences = (*(other for other in existing.silences if other.fault != silence.fault), silence)
    in_namespace = sum(other.namespace == silence.namespace for other in silences)
    if silence.namespace and in_namespace > SILENCES_PER_NAMESPACE_MAX:
        limit = f"a namespace can have at most {SILENCES_PER_NAMESPACE_MAX} silences"
    elif len(silences) > SILENCES_MAX or sum(len(other.outages) for other in silences) > OUTAGES_MAX:
        limit = f"a cluster can have at most {SILENCES_MAX} silences, which cover at most {OUTAGES_MAX} outages"
    else:
        return replace(existing, silences=silences)
    example = next((other.problem_id for other in existing.silences if other.namespace == silence.namespace), "ID")
    raise Conflict(
        f"cannot silence {silence.problem_id}: {limit}",
        hint=f"end another silence, for example with `cloudless problem unsilence {example}`",
    )


def mark_silenced(group: ProblemGroup, by_fault: Mapping[str, Silence]) -> ProblemGroup:
    """Mark the silenced problems of a group. The root cause is marked only if all its consequences are."""

    def mark(problem: ClusterProblem) -> ClusterProblem:
        for silence in (by_fault.get(key_of(problem)), by_fault.get(key_of(group.root))):
            if silence is not None and _covers(silence, problem):
                until_ms, user = silence.until_ms, silence.created_by
                return replace(problem, silenced_until_ms=until_ms, silenced_by=user, silence_reason=silence.reason)
        return problem

    related = list(map(mark, group.related))
    return ProblemGroup(mark(group.root) if all(other.silenced_until_ms for other in related) else group.root, related)


def _covers(silence: Silence, problem: ClusterProblem) -> bool:
    if silence.namespace not in ("", problem.namespace) or is_worse(problem.severity, silence.severity):
        return False
    return problem.severity != CRITICAL or key_of(problem) in silence.outages
