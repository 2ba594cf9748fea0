"""Keep a record of the anonymous Docker volumes that contain task data on this node.

::

    <data>/docker-volumes/<name>.json    one entry per Docker volume

Docker links an anonymous volume to a task only through a container. The ledger keeps that link after the container is
removed.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, fields, replace
from enum import StrEnum
from pathlib import Path

from loguru import logger

from cloudless.adapters.docker.storage.image_volumes import AnonymousVolume
from cloudless.adapters.host.durable_files import remove_durably, write_durably
from cloudless.core.model import TaskDesired
from cloudless.core.tasks.image_volume_paths import Cover, find_enclosing_mount, is_mounted
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.tasks.writable_layer_reuse import may_have_run

DIRECTORY = "docker-volumes"


class Phase(StrEnum):
    """The migration phase of a ledger entry.

    - ACTIVE: the data is in the Docker volume.
    - INSTALLING: the data is still in the Docker volume. The destination contains only part of a verified copy.
    - MIGRATED: the data is in the destination, and the Docker volume can be removed.
    """

    ACTIVE = "active"
    INSTALLING = "installing"
    MIGRATED = "migrated"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A Docker volume that stores the data of `path`, and the task that last used the volume.

    `destination` is the persistent volume ID or the host path that the data belongs to, or "" if there is no
    destination yet. `former_destination` is the ID that the persistent volume had before it was deleted and restored.
    `survives_updates` is true if the task keeps its image volumes. `fault` is the error from the last failed migration.
    """

    name: str
    path: str
    namespace: str
    workload: str
    workload_uid: str
    slot: int
    task_id: str
    task_created_at_ms: int
    attempt: int = 0
    survives_updates: bool = False
    destination: str = ""
    former_destination: str = ""
    phase: Phase = Phase.ACTIVE
    fault: str = ""

    @property
    def short_name(self) -> str:
        """Return the first 12 characters of the Docker volume's name, for use in messages. Logs would redact the full
        name as a possible secret.
        """
        return self.name[:12]

    @property
    def slot_key(self) -> tuple[str, str, int]:
        return self.namespace, self.workload, self.slot

    @property
    def order(self) -> tuple[int, int]:
        """Return a sort key that orders Docker volumes from least to most recently used."""
        return self.task_created_at_ms, self.attempt

    @property
    def is_ephemeral(self) -> bool:
        """Whether the Docker volume's data is discarded when its task is removed."""
        return not (self.survives_updates or self.destination)


def slot_key_of(task: TaskDesired) -> tuple[str, str, int]:
    """Return the namespace, workload name and replica index (slot) of a task, for use as a lookup key."""
    return task.namespace, task.workload, task.slot


def get_destination_key(task: TaskDesired, cover: Cover) -> str:
    """Return the host path or volume ID to which the data of a Docker volume will be migrated. The result is stored in
    `Entry.destination`.
    """
    return cover.volume.host_path or task.volume_ids.get(cover.volume.name, "")


def needs_image_volume(task: TaskDesired, path: str) -> bool:
    """Return whether cloudless must provide a persistent volume (an image volume) for a path that the image declares
    with `VOLUME`. Each replica slot has its own image volume.
    """
    return task.keeps_image_volumes and find_enclosing_mount(task.spec, path) is None


class Ledger:
    """A persistent list of anonymous Docker volumes. Changes apply in memory immediately, and `flush` writes them to
    disk.
    """

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / DIRECTORY
        self._entries: dict[str, Entry] = {}
        self._unsaved: set[str] = set()
        self._writing = asyncio.Lock()

    @property
    def entries(self) -> list[Entry]:
        """Return all tracked Docker volumes, most recently used first."""
        return sorted(self._entries.values(), key=lambda entry: entry.order, reverse=True)

    async def load(self) -> None:
        """Load the list of tracked Docker volumes from disk. An unreadable entry is skipped, and its Docker volume is
        never removed.
        """
        self._entries = {entry.name: entry for entry in await asyncio.to_thread(self._read_all)}

    def put(self, entry: Entry) -> Entry:
        """Add or replace the ledger entry for a Docker volume, and return the entry."""
        if self._entries.get(entry.name) != entry:
            self._entries[entry.name] = entry
            self._unsaved.add(entry.name)
            self._drop_superseded(entry)
        return entry

    def drop(self, entry: Entry) -> None:
        """Stop tracking a Docker volume without deleting it."""
        self._entries.pop(entry.name, None)
        self._unsaved.add(entry.name)

    def record(self, volumes: Iterable[AnonymousVolume], tasks: Mapping[str, LocalTask]) -> None:
        """Start tracking the given Docker volumes if they are not tracked yet. Volumes of finished tasks that have
        already been replaced are skipped.
        """
        for volume in volumes:
            task = tasks.get(volume.task_id)
            if task is None or volume.name in self._entries or is_mounted(task.desired.spec, volume.path):
                continue
            if not (is_final(task.state) and _has_replacement(task.desired, tasks)):
                self.put(_build_entry(volume, task.desired))

    async def redirect(self, deleted_id: str, restored_id: str) -> None:
        """Update the ledger entries of a deleted volume to point to the restored volume. Raises OSError."""
        for entry in self.entries:
            if deleted_id in (entry.destination, entry.former_destination):  # an earlier restore may have failed
                self.put(replace(entry, destination=restored_id, former_destination=deleted_id))
        await self.flush()

    async def flush(self) -> None:
        """Write all changes to disk. Raises OSError."""
        async with self._writing:
            for name in sorted(self._unsaved):
                entry = self._entries.get(name)
                await asyncio.to_thread(self._write, name, entry)
                if self._entries.get(name) is entry:
                    self._unsaved.discard(name)

    def _drop_superseded(self, entry: Entry) -> None:
        """Stop tracking Docker volumes that newer volumes have replaced. Otherwise, their outdated data could reappear
        after a migration. One entry is kept per slot, path and destination.
        """
        key = entry.slot_key, entry.path, entry.destination
        duplicates = [other for other in self.entries if (other.slot_key, other.path, other.destination) == key]
        for older in duplicates[1:] if entry.destination else ():
            logger.warning(
                "stopped tracking Docker volume {}: container path {} now uses a newer Docker volume",
                older.short_name,
                older.path,
            )
            self.drop(older)

    def _write(self, name: str, entry: Entry | None) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        path = self._directory / f"{name}.json"
        if entry is None:
            remove_durably(path)
        else:
            write_durably(path, json.dumps(asdict(entry)))

    def _read_all(self) -> list[Entry]:
        entries = []
        for path in sorted(self._directory.glob("*.json")):
            try:
                document = json.loads(path.read_bytes())
                entry = Entry(**{field.name: document[field.name] for field in fields(Entry)})
                entries.append(replace(entry, phase=Phase(entry.phase)))
            except (OSError, ValueError, KeyError, TypeError) as error:
                logger.error(
                    "cannot read the metadata file {} of a Docker volume, so that volume is ignored: {}", path, error
                )
        return entries


def _has_replacement(task: TaskDesired, tasks: Mapping[str, LocalTask]) -> bool:
    """Return whether a newer task in the same slot has run on this node."""
    later = (other for other in tasks.values() if other.desired.created_at_ms > task.created_at_ms)
    later = (other for other in later if task.run or not other.desired.run)  # A run does not replace a replica.
    return any(slot_key_of(other.desired) == slot_key_of(task) and may_have_run(other) for other in later)


def _build_entry(volume: AnonymousVolume, task: TaskDesired) -> Entry:
    cover = find_enclosing_mount(task.spec, volume.path)
    return Entry(
        name=volume.name,
        path=volume.path,
        namespace=task.namespace,
        workload=task.workload,
        workload_uid=task.workload_uid,
        slot=task.slot,
        task_id=task.id,
        task_created_at_ms=task.created_at_ms,
        attempt=volume.attempt,
        survives_updates=needs_image_volume(task, volume.path),
        destination=get_destination_key(task, cover) if cover is not None else "",
    )
