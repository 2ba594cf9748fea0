"""The persistent volumes on this agent's disk: directories that outlive tasks, and a note on each.

::

    <data>/volumes/<id>/            the data; made by the executor of the first task that has it
    <data>/volumes/<id>/data/       those of a claim: what is beside them moves with them, and no task sees it
    <data>/volume-notes/<id>.json   whose it is; written before the directory is made, deleted after it
    <data>/volume-notes/<id>.whole  the same of a copy from another node, until its directory has its name
    <data>/volume-notes/<id>.gone   it was deleted here: a task of before, from a backup of the state, gets no empty one

Deleted volumes that can still be restored belong to `trash`. `volumes/` is accessible only to the agent's user: tasks
reach their volumes through bind mounts.

Nothing here is deleted but by order, and no directory is taken for another: each has an id that is never used again.
Once a directory was there, one that is missing is a fault of this machine (its disk is not mounted, say), and no reason
to begin with an empty one.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.host.durable import sync_directory, write_durably
from cloudless.adapters.host.permissions import restrict_directory
from cloudless.core import keys
from cloudless.core.model import HeldVolume, TaskDesired, Volume
from cloudless.core.volumes.names import NODE_VOLUMES_MAX, is_claim, name_volume
from cloudless.errors import Conflict, Permanent, Temporary

UNFINISHED = "."
"""Begins the name of a directory that is still being made: what a crash left of it goes at the next start."""
VOLUMES, NOTES = "volumes", "volume-notes"
WHOLE, GONE = ".whole", ".gone"
GONE_MAX = 10_000
"""Of so many deleted volumes the ids are kept, the last ones."""
MODE = 0o700
CLAIM_DATA = "data"
EMPTY_MODE = 0o755


@dataclass(frozen=True, slots=True)
class Note:
    """`made`: the directory has been there."""

    held: HeldVolume
    made: bool = False


def volume_path(data_dir: Path, volume_id: str) -> Path:
    """Return the directory of a volume."""
    return data_dir.absolute() / VOLUMES / volume_id


def data_path(data_dir: Path, volume_id: str, volume: Volume) -> Path:
    """Return the directory that has what tasks see of a volume."""
    path = volume_path(data_dir, volume_id)
    return path / CLAIM_DATA if volume.claim else path


class VolumeStore:
    """See the module. `on_change` is called when `held` has changed."""

    def __init__(self, data_dir: Path, on_change: Callable[[], None]) -> None:
        self._data_dir = data_dir
        self._agent_id = ""
        self._on_change = on_change
        self._notes: dict[str, Note] = {}
        self._deleting: set[str] = set()
        self._databases: dict[str, str] = {}
        self._reserved = 0
        self._noting = asyncio.Lock()
        self.unwanted: set[str] = set()
        """All that this agent has deleted or was told to: none of them is taken in or made any more."""

    @property
    def held(self) -> tuple[HeldVolume, ...]:
        """Every volume on this disk, by name."""
        held = [note.held for note in self._notes.values()]
        held = [
            replace(volume, database=self._databases[volume.id]) if volume.id in self._databases else volume
            for volume in held
        ]
        return tuple(sorted(held, key=lambda one: (one.namespace, one.name, one.id)))

    async def load(self, agent_id: str) -> None:
        """Read the notes. One that cannot be read is left where it is, and so is its directory."""
        self._agent_id = agent_id
        self._notes = await asyncio.to_thread(self._read_all)
        await self.settle()

    async def open(self, desired: TaskDesired) -> None:
        """See that a task may have its volumes: what is new is noted, what was there must be. Raises ExecutorError."""
        named = [volume.name for volume in desired.spec.volumes if volume.persistent]
        if missing := sorted(set(named) - desired.volume_ids.keys()):
            raise Permanent(f"no directory was assigned for volume {missing[0]}")
        if not named:
            return
        self.require_own_disk(desired.agent_id)
        for volume in (volume for volume in desired.spec.volumes if volume.name in desired.volume_ids):
            volume_id, name = desired.volume_ids[volume.name], name_volume(desired.workload, volume, desired.slot)
            await self.open_volume(
                HeldVolume(id=volume_id, namespace=desired.namespace, name=name, created_at_ms=desired.created_at_ms)
            )
            if volume.claim or volume.sub_path:
                await self._provide(volume_id, volume)

    def require_own_disk(self, agent_id: str) -> None:
        """Raise Permanent if a task's volumes were assigned to another agent of this node."""
        if agent_id != self._agent_id:
            raise Permanent(
                "its volumes are on the disk that this node had before",
                hint="`cloudless volume release` starts with empty ones",
            )

    async def open_volume(self, held: HeldVolume) -> None:
        """Record a new volume, or check that the directory of a known one exists. Raises ExecutorError, OSError."""
        if held.id in self._deleting or held.id in self.unwanted:
            raise Permanent(
                f"volume {held.name} was deleted on this node, or moved to another",
                hint="look for its data with `cloudless volume list` and `cloudless volume list --deleted`, or "
                "start with an empty volume with `cloudless volume release`",
            )
        if held.id in self._notes:
            await self._require_there(self._notes[held.id])
            return
        if self._is_full():
            raise Permanent(
                f"this node holds {len(self._notes)} persistent volumes, and no more can be reported",
                hint="`cloudless volume delete` makes room",
            )
        await self._note(Note(held))
        self._on_change()

    def set_database(self, volume_id: str, database: str) -> None:
        """Report the kind of database that a volume contains; "" means none. It is not stored on disk."""
        if self._databases.get(volume_id, "") != database:
            self._databases[volume_id] = database
            self._on_change()

    async def was_purged(self, volume_id: str) -> bool:
        """Return whether a volume has been deleted on this node and can no longer be restored."""
        gone = self._data_dir / NOTES / f"{volume_id}{GONE}"
        return volume_id in self.unwanted and await asyncio.to_thread(gone.exists)

    async def settle(self) -> None:
        """Note of new volumes that they are there; to be asked again, as the disk may refuse it just now.

        Without that a disk that is not mounted later would be taken for a volume that was never made.
        """
        for volume_id in [volume_id for volume_id, note in self._notes.items() if not note.made]:
            with suppress(OSError):
                there = await asyncio.to_thread(volume_path(self._data_dir, volume_id).is_dir)
                note = self._notes.get(volume_id)
                if there and note is not None and volume_id not in self._deleting:
                    await self._note(replace(note, made=True))

    def has(self, volume_id: str) -> bool:
        """Return whether a volume is here, and not about to be deleted."""
        return volume_id in self._notes and volume_id not in self._deleting

    async def take_in(self, held: HeldVolume, place: Path) -> None:
        """Make the directory `place`, all on disk, a volume of this node. Raises OSError, Conflict."""
        if held.id in self.unwanted:
            raise Conflict(f"volume {held.name} is not to be copied here any more")
        if self._is_full():  # coordinators would refuse the node
            raise Conflict(f"this node holds {len(self._notes)} persistent volumes, and no more can be reported")
        await asyncio.to_thread(self._take_in, held, place)
        self._notes[held.id] = Note(held, made=True)
        if held.id in self.unwanted:  # the order to delete it came in between, and found nothing
            await self.delete(held.id)
            raise Conflict(f"volume {held.name} is not to be copied here any more")
        logger.info("volume {}/{} ({}) has come from another node", held.namespace, held.name, held.id)
        self._on_change()

    async def delete(self, volume_id: str) -> None:
        """Delete a volume by order; one that is not here is no error. Raises OSError: ask again later."""
        note = self._notes.get(volume_id)
        if note is None or volume_id in self._deleting:
            return
        self._deleting.add(volume_id)
        try:
            await asyncio.to_thread(self._delete, volume_id)
            self.unwanted.add(volume_id)
            del self._notes[volume_id]
            logger.info("volume {}/{} ({}) is deleted", note.held.namespace, note.held.name, volume_id)
        finally:
            self._deleting.discard(volume_id)
        self._on_change()

    async def detach(self, volume_id: str, suffix: str) -> Note | None:
        """Remove a volume from the store but keep its directory, and rename its note to `<id><suffix>`.

        Returns None if the volume is not here. The caller reports the change. Raises OSError.
        """
        if not self.has(volume_id):
            return None
        self._deleting.add(volume_id)
        try:
            async with self._noting:
                path = self._data_dir / NOTES / f"{volume_id}.json"
                await asyncio.to_thread(path.rename, path.with_suffix(suffix))  # works on a full disk
                self.unwanted.add(volume_id)
                return self._notes.pop(volume_id)
        finally:
            self._deleting.discard(volume_id)

    def attach(self, note: Note) -> None:
        """Add a volume whose note and directory are already on disk. The caller reports the change."""
        self._notes[note.held.id] = note

    @contextmanager
    def reserve(self) -> Iterator[None]:
        """Reserve room for a volume that is about to be attached. Raises Conflict if the node is at its limit."""
        if self._is_full():
            raise Conflict(
                f"the node already has {len(self._notes)} persistent volumes, which is the limit",
                hint="delete another volume on that node first",
            )
        self._reserved += 1
        try:
            yield
        finally:
            self._reserved -= 1

    def _is_full(self) -> bool:
        return len(self._notes) + self._reserved >= NODE_VOLUMES_MAX

    async def _require_there(self, note: Note) -> None:
        if note.made:
            await asyncio.to_thread(self._require_path, note)
        elif await asyncio.to_thread(volume_path(self._data_dir, note.held.id).is_dir):
            await self._note(replace(note, made=True))

    async def _provide(self, volume_id: str, volume: Volume) -> None:
        await asyncio.to_thread(self._make_empty, volume_id, volume)

    async def _note(self, note: Note) -> None:
        async with self._noting:  # tasks that start together have one claim, and would write one file
            await asyncio.to_thread(self._write, note)
            self._notes[note.held.id] = note

    # --- files; off the event loop ---

    def _make_empty(self, volume_id: str, volume: Volume) -> None:
        """Make a volume that has to be there before an executor looks at it, unless it is."""
        path = data_path(self._data_dir, volume_id, volume)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError):
            path.mkdir()
            path.chmod(EMPTY_MODE)
            sync_directory(path.parent)
            sync_directory(self._data_dir / VOLUMES)

    def _require_path(self, note: Note) -> None:
        restrict_directory(self._data_dir / VOLUMES)
        path = volume_path(self._data_dir, note.held.id)
        if not path.is_dir():
            raise Temporary(
                f"the directory of volume {note.held.name} is missing: {path}", hint="is its disk mounted on the node?"
            )

    def begin_copy(self, volume_id: str) -> Path:
        """Return an empty directory of its own for a copy; what a crash leaves of it goes at the next start.

        Raises Temporary while the disk of the others is away: what is put in its place is hidden when it returns.
        """
        for note in tuple(self._notes.values()):
            if note.made and note.held.id not in self._deleting:
                self._require_path(note)
        self._make_places()
        return Path(tempfile.mkdtemp(prefix=f"{UNFINISHED}{volume_id}.", dir=self._data_dir / VOLUMES))

    def _take_in(self, held: HeldVolume, place: Path) -> None:
        """A crash between two steps leaves nothing, or a whole copy that the next start takes in."""
        whole = self._data_dir / NOTES / f"{held.id}{WHOLE}"
        write_durably(whole, encode_note(Note(held, made=True)))
        place.rename(volume_path(self._data_dir, held.id))
        sync_directory(place.parent)
        whole.rename(whole.with_suffix(".json"))
        sync_directory(whole.parent)

    def _finish_copies(self) -> None:
        for whole in (self._data_dir / NOTES).glob(f"*{WHOLE}"):
            if volume_path(self._data_dir, whole.stem).is_dir():
                whole.rename(whole.with_suffix(".json"))
            else:
                whole.unlink()

    def _make_places(self) -> None:
        for name in (VOLUMES, NOTES):
            (self._data_dir / name).mkdir(mode=MODE, exist_ok=True)
        restrict_directory(self._data_dir / VOLUMES)  # a disk may have been mounted there since the agent started

    def _write(self, note: Note) -> None:
        self._make_places()
        write_durably(self._data_dir / NOTES / f"{note.held.id}.json", encode_note(note))

    def _delete(self, volume_id: str) -> None:
        path = volume_path(self._data_dir, volume_id)
        if path.is_dir():
            shutil.rmtree(path)
        note = self._data_dir / NOTES / f"{volume_id}.json"
        with suppress(FileNotFoundError):
            note.rename(note.with_suffix(GONE))  # a new file would need space, which may be why this is deleted
        sync_directory(note.parent)

    def _read_gone(self) -> list[str]:
        """Return what was deleted here, forgetting what is longest ago."""
        gone = sorted((self._data_dir / NOTES).glob(f"*{GONE}"), key=lambda path: path.stat().st_ctime_ns, reverse=True)
        for path in gone[GONE_MAX:]:
            path.unlink()
        return [path.stem for path in gone[:GONE_MAX]]

    def _read_all(self) -> dict[str, Note]:
        restrict_directory(self._data_dir / VOLUMES)
        self._finish_copies()
        self.unwanted.update(self._read_gone())
        for unfinished in (self._data_dir / VOLUMES).glob(f"{UNFINISHED}*"):
            shutil.rmtree(unfinished, ignore_errors=True)
        notes: dict[str, Note] = {}
        for path in sorted((self._data_dir / NOTES).glob("*.json")):
            try:
                note = decode_note(json.loads(path.read_bytes()))
            except (OSError, ValueError, KeyError, TypeError) as error:
                logger.error("the note {} on a volume cannot be read and is left alone: {}", path, error)
                continue
            if note.held.id == path.stem:
                notes[path.stem] = note
        for note in (note for note in notes.values() if is_claim(note.held.name)):
            for unfinished in volume_path(self._data_dir, note.held.id).glob(f"{UNFINISHED}*"):
                shutil.rmtree(unfinished, ignore_errors=True)
        return notes


def encode_note(note: Note) -> str:
    """Return the content of a note's file."""
    held = note.held
    document = {
        "id": held.id,
        "namespace": held.namespace,
        "name": held.name,
        "created_at_ms": held.created_at_ms,
        "made": note.made,
    }
    return json.dumps(document)


def decode_note(document: dict[str, Any]) -> Note:
    """Parse the JSON document of a note. Raises ValueError, KeyError, TypeError."""
    held = HeldVolume(
        id=str(document["id"]),
        namespace=str(document["namespace"]),
        name=str(document["name"]),
        created_at_ms=int(document["created_at_ms"]),
    )
    if not all(map(keys.NAME_PATTERN.fullmatch, (held.id, held.namespace))):
        raise ValueError("it names no volume")
    return Note(held, bool(document["made"]))
