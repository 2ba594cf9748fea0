"""Decide whether a new task may start while the task that it replaces still writes to the same volumes.

`rollout.overlapVolumes` requests this overlap. Only the agent can see what a volume contains, so it makes the final
decision (`agent.tasks.rollout_overlap`). If it blocks the new task, the leader stops the old task first.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.model import TaskState
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.orchestration.volumes.image_volumes import has_database
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View


def must_release_database(view: View, occupants: Sequence[Occupant]) -> bool:
    """Return whether the new task in a slot needs exclusive access to database files that the old task uses."""
    task = occupants[0].task.desired
    return is_overlap_blocked(occupants) or has_database(view, task.namespace, task.workload, task.slot)


def is_overlap_blocked(occupants: Sequence[Occupant]) -> bool:
    """Return whether the new task in a slot cannot start until the task that it replaces has stopped."""
    task_ids = {occupant.task.id for occupant in occupants}
    return any(
        task.desired.overlapped_task_id in task_ids
        and task.observed is not None
        and task.state is TaskState.BACKOFF
        and ReasonCode.WAITING_FOR_WRITER.find_subject(task.observed.reason_code) == task.desired.overlapped_task_id
        for task in (occupant.task for occupant in occupants if not occupant.outdated)
    )
