"""Format notifications as plain text."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cloudless.core.model import NotifiedProblem
from cloudless.core.model.node_condition import RUNTIME_FAILURES
from cloudless.core.monitoring.cluster_problem import WARNING
from cloudless.core.monitoring.notifications.markup import disable_markup
from cloudless.core.monitoring.problem_groups.faults import FAILED_OVER, is_node_outage, is_rollback, key_of
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup
from cloudless.core.monitoring.problems.catalog import join_names
from cloudless.core.redaction import redact
from cloudless.core.state.cluster_view import View
from cloudless.core.text.durations import format_duration

TEXT_BYTES_MAX = 400
TITLE_BYTES_MAX = 100
PROBLEMS_SHOWN_MAX = 10
_FIX_LENGTH_MAX = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The contents of one notification.

    `residual` lists the failed attempts that remain after a resolved outage. `failing_since_ms` is set if the previous
    delivery failed. `past_outages` describes, for the key of a new group, an outage that it no longer shows.
    """

    new: tuple[ProblemGroup, ...] = ()
    reminders: tuple[ProblemGroup, ...] = ()
    resolved: tuple[NotifiedProblem, ...] = ()
    residual: tuple[ProblemGroup, ...] = ()
    events: tuple[str, ...] = ()
    failing_since_ms: int = 0
    past_outages: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        return self == Report()


@dataclass(frozen=True, slots=True)
class Message:
    """A formatted notification. `type` is "info", "success", "warning" or "failure"."""

    title: str
    body: str
    type: str


def format_report(report: Report, origin: str) -> Message:
    """Format a report that is not empty. The title repeats the first paragraph, which is the most important."""
    paragraphs = [
        *_describe_groups(report.new, "", report.past_outages),
        *([f"Event: {event}"] for event in report.events),
        *_describe_groups(report.reminders, "Reminder"),
        *(
            [f"Resolved: {_describe_resolved(problem)}", *_describe_impact(problem, report)]
            for problem in report.resolved[:PROBLEMS_SHOWN_MAX]
        ),
        *([line] for line in _count_omitted(report.resolved, "Resolved")),
        *_describe_groups(report.residual, "Remaining"),
    ]
    if report.failing_since_ms:
        since = format_time(report.failing_since_ms)
        paragraphs.append(["Notifications work again.", f"Deliveries had been failing since {since}."])
    others = len(report.new) + len(report.events) + len(report.reminders) + len(report.resolved) - 1
    title = shorten(paragraphs[0][0], TITLE_BYTES_MAX) + (f" (and {others} more)" if others > 0 else "")
    body = "\n\n".join("\n".join(map(disable_markup, lines)) for lines in (*paragraphs, [origin]))
    return Message(f"cloudless: {disable_markup(title)}", body, _select_type(report))


def build_test_message(name: str, origin: str) -> Message:
    return Message("cloudless: Test notification", f"The notification destination {name} works.\n\n{origin}", "info")


def describe_origin(view: View, coordinator_id: str) -> str:
    return f"Sent by coordinator {coordinator_id} of cluster {view.cluster.id if view.cluster else 'unknown'}."


def format_time(at_ms: int) -> str:
    try:
        return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except (ValueError, OverflowError):  # agents report some of the times
        return "an unknown time"


def shorten(text: str, bytes_max: int = TEXT_BYTES_MAX) -> str:
    """Redact recognizable secrets, and then truncate the text."""
    encoded = redact(text).encode()
    return encoded[:bytes_max].decode(errors="ignore") + ("…" if len(encoded) > bytes_max else "")


def _describe_groups(
    groups: Sequence[ProblemGroup], label: str, past_outages: Mapping[str, str] | None = None
) -> Iterator[list[str]]:
    for group in sorted(groups, key=lambda group: group.rank)[:PROBLEMS_SHOWN_MAX]:
        root, *related = group.problems
        headline = ": ".join(filter(None, ((past_outages or {}).get(key_of(root)), group.headline)))
        if not label:  # An event reports each failover.
            related = [problem for problem in related if problem.kind != FAILED_OVER]
        heading = label or ("Rolled back" if is_rollback(root) else group.severity.capitalize())
        yield [
            f"{heading}: {shorten(headline)}",
            *([f"Since: {format_time(root.since_ms)}"] if root.since_ms else []),
            *(f"Related: {shorten(problem.message)}" for problem in related[:PROBLEMS_SHOWN_MAX]),
            *_count_omitted(related, "Related"),
            f"Fix: {root.fix[:_FIX_LENGTH_MAX]}",
        ]
    yield from ([line] for line in _count_omitted(groups, label or "New"))


def _describe_impact(ended: NotifiedProblem, report: Report) -> Iterator[str]:
    if ended.down_ms:
        yield f"Downtime: about {format_duration(ended.down_ms / 1000)}"
    if ended.failed_over:
        yield "Data: a failover discarded the writes after the standby's last snapshot."
    elif ended.down_ms and _is_lossless_host_failure(ended, report):
        yield "Data: there was no failover that discarded writes."


def _is_lossless_host_failure(ended: NotifiedProblem, report: Report) -> bool:
    if any(group.root.kind == FAILED_OVER for group in report.residual):
        return False
    if ended.key.partition("/")[0] in RUNTIME_FAILURES:  # The host may have been switched off for its repair.
        return not any(other.failed_over for other in report.resolved)
    return is_node_outage(ended.key)


def _describe_resolved(problem: NotifiedProblem) -> str:
    cause = problem.summary
    if all(site in cause for site in problem.sites):
        return cause
    return f"the outage of {shorten(join_names(problem.sites))} ({cause})"


def _count_omitted(problems: Sequence[object], label: str) -> list[str]:
    omitted = len(problems) - PROBLEMS_SHOWN_MAX
    return [f"{label}: {omitted} more. Run `cloudless status` to see the current problems."] if omitted > 0 else []


def _select_type(report: Report) -> str:
    groups = (*report.new, *report.reminders)
    if any(group.severity != WARNING for group in groups):
        return "failure"
    return "warning" if groups or report.events else "success"
