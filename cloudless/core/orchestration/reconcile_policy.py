"""Decide whether to keep a lost task or its replacement when the lost task's node reconnects. The workload's
`reconcile` policy controls this decision.

With KEEP_REPLACEMENT, a lost task is asked to stop once its replacement is available. If its node reconnects before
that, the original task keeps running, so a short outage causes no additional downtime. The lost task is asked to stop
as soon as it is replaced if it must not run twice (`stopAfter`), or if its record has no `defaults_level`.

With the other policies, the desired state of the lost task remains running, so that it can be kept when its node
reconnects. Until then it does not count as a replica. It is abandoned if its node is removed or its template is
replaced. Both tasks run for a short time after the node reconnects.

The status of a task on a node that has just reconnected is stale, because its agent has not reported yet. No decision
is therefore made for `REPORT_GRACE_S`. The losing task is then stopped only if the status report of the winning task
has not changed since it was evaluated.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.model import Reconcile, WorkloadRecord
from cloudless.core.orchestration.node_downtime import REMOVED_S
from cloudless.core.orchestration.slot_selection import task_rank
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.state.cluster_view import View

REPORT_GRACE_S = 5.0
"""The seconds that a reconnected agent is given to report the status of its tasks."""


def may_keep_original(record: WorkloadRecord) -> bool:
    """Return whether a task that was replaced while its node was unreachable may be kept when the node reconnects. The
    replacement task would then be stopped.
    """
    if record.spec.reconcile is not Reconcile.KEEP_REPLACEMENT:
        return True
    return not record.spec.stop_after_s and bool(record.defaults_level)


def keeps_lost_task(record: WorkloadRecord, occupant: Occupant, replacement: Occupant | None = None) -> bool:
    """Return whether a task on an unreachable node should keep running while its replacement starts.

    `replacement` is None if the new task has not been created yet.
    """
    if record.spec.reconcile is Reconcile.KEEP_REPLACEMENT and replacement is not None and replacement.available:
        return False
    return may_keep_original(record) and occupant.absent_s != REMOVED_S and not occupant.outdated


def remaining_grace_s(view: View, occupants: Sequence[Occupant], now_ms: int) -> float:
    """Return how many more seconds to wait for reconnected agents to report their tasks."""
    waits = [0.0]
    for occupant in occupants:
        node = view.nodes.get(occupant.task.desired.node_id)
        if node is not None and node.status is not None:
            returned_s = (now_ms - node.status.since_ms) / 1000
            waits.append(REPORT_GRACE_S - returned_s if 0 <= returned_s < REPORT_GRACE_S else 0.0)
    return max(waits)


def rank_duplicates(view: View, policy: Reconcile, occupants: Sequence[Occupant]) -> list[Occupant]:
    """Sort the duplicate tasks of a slot so that the task to keep comes first."""
    if policy is not Reconcile.BEST:
        return sorted(occupants, key=task_rank)
    return sorted(
        occupants, key=lambda occupant: (not occupant.available, *_node_preference(view, occupant), task_rank(occupant))
    )


def _node_preference(view: View, occupant: Occupant) -> tuple[bool, int]:
    """Return a sort key that prefers uncordoned nodes, and then nodes with fewer tasks."""
    node_id = occupant.task.desired.node_id
    node = view.nodes.get(node_id)
    return node is not None and node.spec.cordoned, len(view.tasks_on(node_id))
