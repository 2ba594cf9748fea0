"""Select the Docker volume that has a task's data for a declared path. `entries` are sorted by most recent use."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.agent.tasks.image_volumes.ledger import Entry, Phase, name_destination, needs_image_volume, slot_key_of
from cloudless.core.model import TaskDesired
from cloudless.core.tasks.image_paths import find_cover, is_mounted
from cloudless.core.tasks.local_task import LocalTask
from cloudless.core.tasks.states import is_final


def find_own_entry(entries: Sequence[Entry], task: TaskDesired, path: str, destination: str) -> Entry | None:
    """Return the entry of the task's slot. Without a destination, only Compose services get it after an update."""
    for entry in entries:
        if (entry.slot_key, entry.path, entry.destination) != (slot_key_of(task), path, destination):
            continue
        follows_update = task.keeps_image_volumes and entry.workload_uid == task.workload_uid
        if destination or entry.task_id == task.id or follows_update:
            return entry if entry.phase is not Phase.MIGRATED else None
    return None


def find_entry_before_mount(entries: Sequence[Entry], task: TaskDesired, path: str) -> Entry | None:
    """Return the entry that the slot used before a volume covered the path."""
    slot = task.workload_uid, task.slot, path
    latest = next((entry for entry in entries if (entry.workload_uid, entry.slot, entry.path) == slot), None)
    return latest if latest is not None and not latest.destination else None


def is_reserved(entry: Entry, tasks: Mapping[str, LocalTask]) -> bool:
    """Return whether the task that used an entry last is to keep running."""
    owner = tasks.get(entry.task_id)
    return owner is not None and owner.wanted and not is_final(owner.state)


def list_unmigrated_paths(entries: Sequence[Entry], task: TaskDesired, image_volume_id: str) -> set[str]:
    """Return the paths for which Docker volumes have data of the task's volumes, whatever its image declares now."""

    def find_destination(path: str) -> str:
        cover = find_cover(task.spec, path)
        if cover is not None:
            return name_destination(task, cover)
        return "" if is_mounted(task.spec, path) else image_volume_id

    pending = (entry for entry in entries if entry.destination and entry.phase is not Phase.MIGRATED)
    own = (entry for entry in pending if entry.slot_key == slot_key_of(task))
    return {entry.path for entry in own if entry.destination == find_destination(entry.path)}


def hand_over(entry: Entry, task: TaskDesired, attempt: int, destination: str) -> Entry:
    """Return the entry as the property of the attempt that is about to use it."""
    return replace(
        entry,
        workload=task.workload,
        workload_uid=task.workload_uid,
        slot=task.slot,
        task_id=task.id,
        task_created_at_ms=task.created_at_ms,
        attempt=attempt,
        survives_updates=needs_image_volume(task, entry.path),
        destination=destination,
    )
