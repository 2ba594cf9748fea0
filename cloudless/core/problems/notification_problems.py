"""Report the destinations to which notifications or heartbeats cannot be delivered."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.cluster_problem import ClusterProblem
from cloudless.core.keys import Kind
from cloudless.core.model import NotificationStatus
from cloudless.core.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View

NOTIFICATION_FAILING = "notification-failing"


def find_notification_problems(view: View) -> Iterator[ClusterProblem]:
    for (name,), entry in sorted(view.entries_of(Kind.NOTIFICATION_STATUS).items()):
        if isinstance(status := entry.record, NotificationStatus) and status.last_error:
            yield build_problem(
                NOTIFICATION_FAILING,
                name,
                f"cannot send to the notification destination {name}: {status.last_error}",
                f"Check the service with `cloudless notify test {name}`, or replace its URL with `cloudless notify "
                "add`. The leader retries automatically.",
                since_ms=status.failing_since_ms,
            )
