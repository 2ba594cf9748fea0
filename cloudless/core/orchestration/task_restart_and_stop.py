"""User commands that restart or stop a single task.

::

    restart   the agent stops the current attempt and starts a new one with the same task, node, ports and volumes
    stop      the task terminates, and the leader fills the empty slot as usual

These are the only writes to a task's desired record that do not come from the leader. Each write applies only if the
record is unchanged, so the leader and a user never overwrite each other's changes.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import TaskState
from cloudless.core.orchestration.condition_evictions import describe_condition, has_unmanaged_data
from cloudless.core.orchestration.task_transactions import DecisionStamp, stop_task
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View, find_runtime_failure
from cloudless.errors import Conflict

_STARTING_STATES = (None, TaskState.ACCEPTED, TaskState.STARTING)


@dataclass(frozen=True, slots=True)
class Restart:
    """The plan for restarting a task.

    `change` terminates the attempt with the number `attempt`, and is None if the task is already starting.
    """

    change: Change | None
    attempt: int


def restart(view: View, task: Task, now_ms: int) -> Restart:
    """Plan an in-place restart of a task.

    Raises Conflict if the task is not active, or if its node or its container runtime is unavailable.
    """
    _require_active(task)
    if task.desired.run:
        raise Conflict(
            f"cannot restart task {task.id}, because a run is never repeated",
            hint=f"run `cloudless task stop {task.id}`, and start a new run with `cloudless workload run`",
        )
    node = view.nodes.get(task.desired.node_id)
    if node is None or not node.reachable:
        raise Conflict(
            f"cannot restart task {task.id} because node {task.desired.node_id} is unreachable",
            hint=f"run `cloudless task stop {task.id}` to replace it with a new task",
        )
    if (failure := find_runtime_failure(view, task)) is not None:
        hint = f"run `cloudless task stop {task.id}` to replace it with a new task"
        if task.desired.volume_ids or has_unmanaged_data(task):
            hint = f"repair node {node.id}, which stores the task's data; `cloudless status` shows how"
        raise Conflict(f"cannot restart task {task.id} because {describe_condition(node.id, failure)}", hint=hint)
    attempt = task.observed.attempt if task.observed is not None else 0
    if task.state in _STARTING_STATES:
        return Restart(None, max(0, attempt - 1))
    key = keys.task_desired(task.id)
    change = Change(
        puts=(PutRecord(key, replace(task.desired, restart_attempt=attempt)),),
        preconditions=(Precondition(key, task.desired_revision),),
        reason=f"restart {task.id}",
    )
    return Restart(change, attempt)


def stop(task: Task, now_ms: int) -> Change:
    """Return the change that stops a task. Raises Conflict if the task is already stopping or has terminated."""
    _require_active(task)
    stamp = DecisionStamp(task.desired.term, now_ms)
    return stop_task(task, stamp, "stopped by a user", reason_code=ReasonCode.STOPPED_BY_USER)


def _require_active(task: Task) -> None:
    if task.ended:
        name = f"{task.desired.namespace}/{task.desired.workload}"
        raise Conflict(
            f"task {task.id} has already terminated",
            hint=f"run `cloudless workload restart {name}` to run the workload again",
        )
    if not task.wanted:
        raise Conflict(f"task {task.id} is being stopped: {task.desired.reason}")
