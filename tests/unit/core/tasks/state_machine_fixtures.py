"""The setup that `test_state_machine` shares with other test modules."""

from __future__ import annotations

from typing import Any

from cloudless.core.model import Desired, Instance, RestartPolicy, TaskDesired, TaskSpec, TaskState
from cloudless.core.tasks.state_machine_types import (
    LocalTask,
    Moment,
)

S = TaskState
NOW = Moment(1000.0, 5_000_000)


def build_desired(desired: Desired = Desired.RUNNING, **policy: Any) -> TaskDesired:
    spec = TaskSpec(command=("x",), stop_grace_s=7.0, restart_policy=RestartPolicy(**policy))
    return TaskDesired(
        id="t1", namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=spec, desired=desired,
    )  # fmt: skip


def build_task(state: TaskState, **fields: Any) -> LocalTask:
    policy = fields.pop("policy", {})
    attempt = fields.pop("attempt", 0 if state is S.ACCEPTED else 1)
    return LocalTask(desired=build_desired(**policy), state=state, attempt=attempt, **fields)


def living(attempt: int = 1, **fields: Any) -> Instance:
    return Instance(task_id="t1", attempt=attempt, running=True, pid=77, started_at_ms=4, **fields)


def ended(code: int = 0, attempt: int = 1, **fields: Any) -> Instance:
    return Instance(task_id="t1", attempt=attempt, running=False, exit_code=code, finished_at_ms=9, **fields)
