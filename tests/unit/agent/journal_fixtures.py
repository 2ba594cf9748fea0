"""The setup that `test_journal` shares with other test modules."""

from __future__ import annotations

from cloudless.core.model import Port, TaskDesired, TaskSpec, TaskState
from cloudless.core.model.task import CrashHistory, PageError
from cloudless.core.tasks.state_machine_types import LocalTask


def build_local(task_id: str = "t1") -> LocalTask:
    desired = TaskDesired(
        id=task_id, namespace="default", workload="web", workload_uid="u", task_generation=3, slot=2, node_id="n1",
        spec=TaskSpec(command=("x", "y"), env={"A": "b"}, ports=(Port(name="http"),)), term=5, reason="new",
    )  # fmt: skip
    return LocalTask(
        desired=desired, state=TaskState.BACKOFF, attempt=4, retries=2, sequence=99, listed=False, ports={"http": 4711},
        backoff_until_s=12.5, pid=7, exit_code=3, signal=9, message="crashed", started_at_ms=11, finished_at_ms=12,
        ready=False, ready_since_ms=13, probe_failures=2, unhealthy="not live", unready="not ready",
        held_up=True, fence_expired=True, repeated=1, readiness_failure="no listener",
        crash_history=CrashHistory(count=3, incidents_ms=(1, 2), reason="exited"), down_since_ms=2, hostname="a1",
        reason_code="exited", page_error=PageError(page="shop.test", status=503, is_overdue=True),
    )  # fmt: skip
