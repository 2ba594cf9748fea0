"""Choose which slots to remove when a workload scales down and which to fill when it scales up.

Slots are removed in this order, so that a working task is preferred to an up-to-date task:

1. Slots that have failed permanently.
2. Slots whose task is lost.
3. Slots whose task is not running.
4. Slots whose task is not ready, starting with outdated or moving tasks.
5. Slots whose task is available, starting with outdated or moving tasks.
6. Slots that have completed.

Within each category, the newest task is removed first, and then the highest slot number. Slot numbers can therefore
have gaps after scaling down. Scaling up fills the lowest free numbers.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.core.model import TaskState
from cloudless.core.orchestration.task_inventory import Occupant, Slot, TaskInventory
from cloudless.core.volumes.write_conflicts import find_holder


def choose_slots(inventory: TaskInventory, replicas: int) -> tuple[tuple[Slot, ...], tuple[Slot, ...]]:
    """Choose which replica slots to keep and which to remove when a workload scales down.

    The slots to keep are sorted by number. The surplus slots are sorted in removal order.
    """
    filled = [slot for slot in inventory.slots.values() if slot.filled]
    if len(filled) <= replicas:
        return tuple(sorted(filled, key=lambda slot: slot.number)), ()
    ranked = sorted(filled, key=_slot_rank)
    kept = sorted(ranked[:replicas], key=lambda slot: slot.number)
    return tuple(kept), tuple(reversed(ranked[replicas:]))


def vacant_slots(inventory: TaskInventory, kept: Iterable[Slot], replicas: int) -> tuple[Slot, ...]:
    """Return the lowest-numbered free slots that must be filled to reach the replica count."""
    taken = {slot.number for slot in kept}
    missing = replicas - len(taken)
    free = (number for number in range(replicas) if number not in taken)
    return tuple(inventory.slot(number) for number, _ in zip(free, range(missing), strict=False))


def are_reconciled(slots: Iterable[Slot]) -> bool:
    """Return whether all of the slots are already in their desired state."""
    return all(
        (len(slot.occupants) == 1 and slot.occupants[0].staying and slot.occupants[0].absent_s is None)
        if slot.outcome.done is None
        else not slot.occupants
        for slot in slots
    )


def task_rank(occupant: Occupant) -> tuple[bool, bool, bool, bool, bool, int, str]:
    """Return a sort key that orders a replica slot's tasks by health, then by whether they are up to date, then by age.
    The task to keep sorts first.
    """
    task = occupant.task
    health = not occupant.available, occupant.available_in_s is None, not occupant.running, occupant.lost
    return *health, occupant.outdated, task.desired_create_revision, task.id


def _slot_rank(slot: Slot) -> tuple[int, bool, int, int]:
    # A blocked second server is removed before the first server, even while the first server is restarting.
    newest = max((occupant.task.desired_create_revision for occupant in slot.occupants), default=0)
    return -_retention_score(slot), is_second_server(slot), newest, slot.number


def is_second_server(slot: Slot) -> bool:
    """Return whether the slot's task is blocked because another database server is using its volume."""
    reports = (occupant.task.observed for occupant in slot.occupants)
    return any(find_holder(report) is not None for report in reports)


def is_blocked_by_replica(occupant: Occupant) -> bool:
    """Return whether a database task cannot start because another replica is using the same database. Only up-to-date
    tasks are considered.
    """
    holder = None if occupant.running else find_holder(occupant.task.observed)
    return holder is not None and holder.workload == occupant.task.desired.workload and not occupant.outdated


def _retention_score(slot: Slot) -> int:
    if slot.outcome.done is not None:
        return 8 if slot.outcome.done.state is TaskState.COMPLETED else 0
    best = min(slot.occupants, key=task_rank)
    if best.lost:
        return 1
    if not best.running:
        return 2
    if best.available:
        return 7 if best.staying else 6
    if not best.staying:
        return 3
    return 4 if best.available_in_s is None else 5


def format_slot_numbers(slots: Sequence[Slot], shown_max: int = 8) -> str:
    """Format slot numbers for display, truncating the list after `shown_max` entries."""
    shown = ", ".join(str(slot.number) for slot in slots[:shown_max])
    return shown if len(slots) <= shown_max else f"{shown} and {len(slots) - shown_max} more"
