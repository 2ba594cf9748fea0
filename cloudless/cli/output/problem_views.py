"""Format the cluster's problems for display. Every command that shows problems uses this module."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.object_views import now_ms
from cloudless.core.text.folder_names import replace_folder_names

if TYPE_CHECKING:
    from cloudless.rpc.v1.problem_pb2 import ActiveSilence, ClusterProblem

SHOWN_MAX = 20
CONSEQUENCES_SHOWN_MAX = 5
_LABEL_WIDTH = len("critical") + 2
_INDENT = " " * _LABEL_WIDTH


def format_problem(problem: ClusterProblem, *, with_fix: bool = True) -> Iterator[str]:
    """Yield a line with the problem's severity, message and age, and optionally a line with its fix."""
    yield f"{problem.severity:<{_LABEL_WIDTH}}{problem.message}{_format_age(problem)}"
    yield from _format_details(problem, _INDENT, with_fix=with_fix)


def format_problems(
    problems: Sequence[ClusterProblem], *, omitted: int = 0, wide: bool = False, with_fix: bool = True
) -> Iterator[str]:
    """Yield the lines for the first groups of problems, or for all problems if `wide` is true.

    `omitted` is the number of further problems that the coordinator did not send.
    """
    ids = {problem.id for problem in problems}
    groups: dict[str, list[ClusterProblem]] = {}
    for problem in problems:
        groups.setdefault(problem.group if problem.group in ids else problem.id, []).append(problem)
    shown = list(groups.values())[: None if wide else SHOWN_MAX]
    for root, *consequences in shown:
        is_expanded = wide or not root.silenced_until_ms
        yield _format_headline(root)
        yield from _format_details(root, _INDENT, with_fix=with_fix and is_expanded)
        if is_expanded:
            yield from _format_consequences(consequences, wide=wide, with_fix=with_fix)
    if hidden := len(groups) - len(shown) + omitted:
        yield f"and {hidden} more" + ("" if len(shown) == len(groups) else "; use `-o wide` to show more")


def format_unmatched_silences(silences: Sequence[ActiveSilence]) -> Iterator[str]:
    """Yield the lines for the silences that `format_problems` does not show."""
    unmatched = [silence for silence in silences if not silence.matched]
    for silence in unmatched:
        yield f"{silence.problem_id} is {_describe_silence(silence.created_by, silence.until_ms, silence.reason)}"
    if unmatched:
        problem_id = unmatched[0].problem_id if len(unmatched) == 1 else "ID"
        yield f"to be notified if the problem returns, run `cloudless problem unsilence {problem_id}`"


def _describe_silence(user: str, until_ms: int, reason: str) -> str:
    remaining = format_duration(max(0, until_ms - now_ms()) // 1000)
    return f"silenced{f' by {user}' if user else ''} for another {remaining}: {reason}"


def _format_headline(root: ClusterProblem) -> str:
    label = "silenced" if root.silenced_until_ms else root.group_severity or root.severity
    suffix = f"  [{root.id}]" if root.group else ""
    return f"{label:<{_LABEL_WIDTH}}{root.headline or root.message}{_format_age(root)}{suffix}"


def _format_consequences(problems: Sequence[ClusterProblem], *, wide: bool, with_fix: bool) -> Iterator[str]:
    """By default, a fix is shown only if the cause is uncertain, or if a failover or a restore can end the outage."""
    shown = problems if wide else problems[:CONSEQUENCES_SHOWN_MAX]
    for problem in shown:
        yield f"{_INDENT}- {problem.message}{_format_age(problem)}" + (f"  [{problem.id}]" if wide else "")
        needs_fix = wide or not problem.causes or problem.kind in ("workload-waiting", "volume-primary-down")
        yield from _format_details(problem, f"{_INDENT}  ", with_fix=with_fix and needs_fix)
    if hidden := len(problems) - len(shown):
        yield f"{_INDENT}- and {hidden} more; use `-o wide` to show them"


def _format_details(problem: ClusterProblem, indent: str, *, with_fix: bool) -> Iterator[str]:
    if problem.silenced_until_ms:
        yield indent + _describe_silence(problem.silenced_by, problem.silenced_until_ms, problem.silence_reason)
    if with_fix and problem.fix:
        yield f"{indent}fix: {replace_folder_names(problem.fix)}"


def _format_age(problem: ClusterProblem) -> str:
    return f" (for {format_age(min(problem.since_ms, now_ms()), now_ms())})" if problem.since_ms else ""
