"""Find tasks that are blocked because another database server is using the same volume."""

from __future__ import annotations

from cloudless.core.model import TaskState
from cloudless.core.orchestration.slot_selection import choose_slots
from cloudless.core.orchestration.task_inventory import TaskInventory, tasks_of
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.volumes.write_conflicts import Holder, find_holder, list_writable_claims


def find_second_server(view: View, workload: Workload, inventory: TaskInventory) -> str:
    """Detect whether a task is blocked because another database server is using its volume. If so, return the message
    that the agent reported. Return "" if no task is blocked.

    Only blocks that require user action count. A block resolves on its own if the blocked task or the first server is
    about to be replaced or removed.
    """
    record = workload.record
    kept, _ = choose_slots(inventory, record.spec.replicas)
    for occupant in (occupant for slot in kept for occupant in slot.occupants if not occupant.outdated):
        observed = occupant.task.observed
        if observed is not None and observed.state is TaskState.BACKOFF:
            holder = find_holder(observed)
            if holder is not None and _holder_keeps_running(view, record.namespace, holder):
                return observed.message
    return ""


def _holder_keeps_running(view: View, namespace: str, holder: Holder) -> bool:
    workload = view.workloads.get((namespace, holder.workload))
    if workload is None or workload.record.deleted_at_ms or not workload.record.spec.replicas:
        return False
    spec = workload.record.spec
    tasks = (task for task in tasks_of(view, namespace, holder.workload) if task.desired.slot == holder.slot)
    mounts_claim = any(mount.claim == holder.claim for mount in list_writable_claims(spec.volumes))
    return mounts_claim and any(task.active for task in tasks)
