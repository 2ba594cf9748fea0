"""Report the destinations to which notifications or heartbeats cannot be delivered."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import NotificationStatus
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View

NOTIFICATION_FAILING = "notification-failing"


def find_notification_problems(view: View) -> Iterator[ClusterProblem]:
    for (name,), entry in sorted(view.entries_of(NotificationStatus).items()):
        if (status := entry.record).last_error:
            test, add = build_action("notify test", name=name), build_action("notify add", name=name, arguments="")
            yield build_problem(
                NOTIFICATION_FAILING,
                name,
                f"cannot send to the notification destination {name}: {status.last_error}",
                f"To test the delivery, run {test}. If the URL is wrong, run {add}. The leader retries automatically.",
                actions=[test, add],
                since_ms=status.failing_since_ms,
            )
