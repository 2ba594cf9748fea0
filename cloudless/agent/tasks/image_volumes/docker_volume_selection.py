"""Select the Docker volume that contains a task's data for a `VOLUME` path.

All functions expect `entries` to be sorted with the most recently used entry first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.agent.tasks.image_volumes.docker_volume_ledger import (
    Entry,
    Phase,
    get_destination_key,
    needs_image_volume,
    slot_key_of,
)
from cloudless.core.model import TaskDesired
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final


def find_own_entry(entries: Sequence[Entry], task: TaskDesired, path: str, destination: str) -> Entry | None:
    """Find the Docker volume that still stores a replica's data for a `VOLUME` path. Return its unmigrated ledger
    entry, or None.

    An entry without a destination is passed on to an updated task only if that task keeps its image volumes.
    """
    for entry in entries:
        if (entry.slot_key, entry.path, entry.destination) != (slot_key_of(task), path, destination):
            continue
        follows_update = task.keeps_image_volumes and entry.workload_uid == task.workload_uid
        if destination or entry.task_id == task.id or follows_update:
            return entry if entry.phase is not Phase.MIGRATED else None
    return None


def find_entry_before_mount(entries: Sequence[Entry], task: TaskDesired, path: str) -> Entry | None:
    """Find the Docker volume that was most recently mounted at `path` by a task with the same workload and replica
    index (slot). Return its ledger entry only if the entry has no migration destination. The slot used this entry
    before a volume was mounted over `path`.
    """
    slot = task.workload_uid, task.slot, path
    latest = next((entry for entry in entries if (entry.workload_uid, entry.slot, entry.path) == slot), None)
    return latest if latest is not None and not latest.destination else None


def is_reserved(entry: Entry, tasks: Mapping[str, LocalTask]) -> bool:
    """Return whether a Docker volume belongs to a task that has not finished and has not been asked to stop."""
    owner = tasks.get(entry.task_id)
    return owner is not None and owner.wanted and not is_final(owner.state)


def list_unmigrated_paths(entries: Sequence[Entry], task: TaskDesired, image_volume_id: str) -> set[str]:
    """Return the paths where the task's data is still in Docker volumes.

    The result includes paths that the image no longer declares.
    """

    def find_destination(path: str) -> str:
        cover = find_enclosing_mount(task.spec, path)
        if cover is not None:
            return get_destination_key(task, cover)
        return "" if is_mounted(task.spec, path) else image_volume_id

    pending = (entry for entry in entries if entry.destination and entry.phase is not Phase.MIGRATED)
    own = (entry for entry in pending if entry.slot_key == slot_key_of(task))
    return {entry.path for entry in own if entry.destination == find_destination(entry.path)}


def transfer_entry(entry: Entry, task: TaskDesired, attempt: int, destination: str) -> Entry:
    """Assign a Docker volume to the given task attempt, and return the updated copy of its ledger entry."""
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
