"""Override the grace period of the tasks that `compose stop -t`, `down -t` or `kill` is about to stop.

The grace period is part of the task template, so changing it in the workload would replace the tasks. The timeout is
therefore sent to the agents directly.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from cloudless.client.compose.service_tasks.selection import list_active_tasks
from cloudless.client.operations.tasks.agent_requests import set_stop_timeout
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import AnyWorkload
from cloudless.errors import AgentUnreachable, NotFound


@dataclass(frozen=True, slots=True)
class StopTimeout:
    """The time between the stop signal and SIGKILL. With `is_minimum`, a task keeps a longer grace period."""

    seconds: float
    is_minimum: bool = False


def send_stop_timeout(
    client: Client, workloads: Sequence[AnyWorkload], timeout: StopTimeout | None, *, dry_run: bool = False
) -> None:
    """Send a timeout to the agents of the workloads' tasks, unless it is None.

    Use `dry_run` before the first change, so that the command fails early if an agent is unreachable.
    A minimum causes only a warning in that case.
    """
    if timeout is None or (dry_run and timeout.is_minimum):
        return
    for entry in list_active_tasks(client, workloads):
        state, desired = entry.task.state, entry.task.desired
        if timeout.is_minimum and (state == "STOPPING" or desired.spec.stop_grace_s >= timeout.seconds):
            continue
        if state in ("STARTING", "RUNNING", "STOPPING"):
            try:
                with suppress(NotFound):  # The task has been removed in the meantime.
                    set_stop_timeout(client, entry.id, timeout.seconds, dry_run=dry_run)
            except AgentUnreachable as error:
                if not timeout.is_minimum:
                    raise
                warn(f"container {entry.id} keeps its `stop_grace_period`: {error.message}")
        elif state == "UNKNOWN" and not dry_run:
            node = desired.node_id
            warn(f"container {entry.id} keeps its `stop_grace_period` because node {node} or its Docker is unavailable")
