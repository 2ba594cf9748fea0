"""Format the output of `workload explain`, without repeating what the workload's problem already states."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from cloudless.cli.output.problem_views import format_problem
from cloudless.core.text.compose_nouns import to_compose_nouns

if TYPE_CHECKING:
    from cloudless.rpc.v1.workload_pb2 import ExplainWorkloadResponse, SlotDiagnosis

LISTED_SLOTS_MAX = 8


def format_explanation(response: ExplainWorkloadResponse, name: str, *, wide: bool = False) -> Iterator[str]:
    """Yield the lines that follow the first line of the verdict. `name` has the form `NAMESPACE/NAME`.

    If a volume binds the workload to a failed node, the scheduler's details only repeat that fact for every other node.
    They are then shown only if `wide` is true.
    """
    own = next((problem for problem in response.cluster_problems if problem.id == f"{problem.kind}/{name}"), None)
    waits_for_volume = own is not None and own.kind == "workload-waiting"
    for problem in response.cluster_problems:
        # The fix for most problems of a workload is to run this command.
        yield from format_problem(problem, with_fix=problem is not own or waits_for_volume)
    if waits_for_volume and not wide:
        return
    yield from (line for line in response.verdict.splitlines()[1:] if own is None or not _repeats(line, own.message))
    yield from _format_unplaced(response.unplaced, response.verdict)
    yield from (f"waiting for {line}" for line in response.waiting if line not in response.verdict)


def _repeats(line: str, message: str) -> bool:
    """Return whether a line of the form `TASKS: REASON` has the same reason as a problem's message."""
    reason = line.partition(": ")[2]
    return bool(reason) and to_compose_nouns(message).endswith(to_compose_nouns(reason))


def _format_unplaced(unplaced: Sequence[SlotDiagnosis], verdict: str) -> Iterator[str]:
    """Group the slots that cannot be placed for the same reasons, and yield the details that `verdict` lacks."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for slot in unplaced:
        nearest = (f"closest match: node {miss.node_id} {'; '.join(miss.obstacles)}" for miss in slot.nearest)
        groups.setdefault((slot.text, *nearest), []).append(str(slot.slot))
    for (text, *details), slots in groups.items():
        if len(groups) > 1 or text not in verdict:
            more = f" and {len(slots) - LISTED_SLOTS_MAX} more" if len(slots) > LISTED_SLOTS_MAX else ""
            yield f"slot {', '.join(slots[:LISTED_SLOTS_MAX])}{more}: {text}"
        yield from (f"  {line}" for line in details)
