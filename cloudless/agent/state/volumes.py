"""Manage the directories and metadata files of the persistent volumes on this node.

::

    <data>/volumes/<id>/            the data; created by the executor of the first task that uses the volume
    <data>/volumes/<id>/data/       the data of a claim; sibling files move with the volume but are hidden from tasks
    <data>/volume-notes/<id>.json   the metadata; written before the directory is created, and deleted after it
    <data>/volume-notes/<id>.whole  the metadata of a copy from another node, until its directory has been renamed
    <data>/volume-notes/<id>.gone   a tombstone; keeps a task restored from a backup from getting an empty volume
    <data>/volumes/restore_points/  copies of volumes (see `standbys.copies`); no volume ID contains an underscore

For a volume in the Btrfs pool, `<data>/volumes/<id>` is a symlink (see `pool_layout`).

Deleted volumes that can still be restored are managed by `volume_trash`. Only the agent's user can access `volumes/`;
tasks reach their volumes through bind mounts.

A volume is deleted only on request. Volume IDs are never reused, so one directory cannot be mistaken for another. If a
directory that once existed is missing, for example because its disk is not mounted, that is an error, and the task does
not start with an empty volume.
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
from typing import Any, Protocol

from loguru import logger

from cloudless.adapters.host.durable_files import sync_directory, sync_filesystem, write_durably
from cloudless.adapters.host.permissions import restrict_directory
from cloudless.agent.state.leftovers import discard_leftovers
from cloudless.agent.state.pool_layout import is_pooled, remove_volume_directory
from cloudless.core.model import HeldVolume, TaskDesired, Volume
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.volumes.names import NODE_VOLUMES_MAX, build_volume_name, is_claim
from cloudless.errors import Conflict, NotFound, PermanentError, TemporaryError

STAGING_PREFIX = "."
"""The name prefix of a directory that is still being created. Such directories are removed when the agent starts."""
VOLUMES, METADATA_DIR = "volumes", "volume-notes"
RESTORE_POINTS, PARTIAL_SUFFIX = "volumes/restore_points", ".partial"
COPIED_SUFFIX, TOMBSTONE_SUFFIX = ".whole", ".gone"
TOMBSTONES_MAX = 10_000
"""The maximum number of tombstones to keep. The oldest tombstones are removed first."""
MODE = 0o700
CLAIM_DATA = "data"
EMPTY_MODE = 0o755


@dataclass(frozen=True, slots=True)
class VolumeMetadata:
    """The stored metadata of a volume. `created` is true once the volume's directory has existed."""

    volume: HeldVolume
    created: bool = False


class Pool(Protocol):
    """The node's Btrfs pool, which stores protected volumes."""

    @property
    def is_full(self) -> bool: ...

    @property
    def is_broken(self) -> bool: ...

    async def require(self) -> None:
        """Raise ExecutorUnavailable unless the node's own pool is mounted and writable."""

    async def try_create(self, volume_id: str) -> None:
        """Put a volume that has no directory yet into the pool, if that is possible."""

    async def admit(self, desired: TaskDesired, notify: Callable[[str], None]) -> None:
        """Move a task's unused protected volumes into the pool. Every task must call this before it opens volumes."""


def volume_path(data_dir: Path, volume_id: str) -> Path:
    """Return the directory of a volume."""
    return data_dir.absolute() / VOLUMES / volume_id


def data_path(data_dir: Path, volume_id: str, volume: Volume) -> Path:
    """Return the path of a volume's data directory, which tasks mount."""
    path = volume_path(data_dir, volume_id)
    return path / CLAIM_DATA if volume.claim else path


class VolumeStore:
    """Tracks the persistent volumes on this node. `on_change` is called when the list of volumes changes."""

    def __init__(self, data_dir: Path, on_change: Callable[[], None]) -> None:
        self._data_dir = data_dir
        self._agent_id = ""
        self._on_change = on_change
        self._metadata: dict[str, VolumeMetadata] = {}
        self._deleting: set[str] = set()
        self._databases: dict[str, str] = {}
        self._ids_with_data: set[str] = set()
        self._reserved = 0
        self._pooled_ids: set[str] = set()
        self.pool: Pool | None = None
        self.on_removed: Callable[[str], None] = lambda volume_id: None
        """Receives the ID of each volume that is deleted or detached."""
        self._metadata_lock = asyncio.Lock()
        self.deleted_ids: set[str] = set()
        """The IDs of volumes that were deleted or are due for deletion. These volumes are never imported or created
        again.
        """

    @property
    def volumes(self) -> tuple[HeldVolume, ...]:
        """All volumes on this node, sorted by namespace and name."""
        volumes = [self._describe(volume_id) for volume_id in self._metadata]
        volumes = [
            replace(volume, database=self._databases[volume.id]) if volume.id in self._databases else volume
            for volume in volumes
        ]
        volumes = [replace(volume, has_data=True) if volume.id in self._ids_with_data else volume for volume in volumes]
        return tuple(sorted(volumes, key=lambda volume: (volume.namespace, volume.name, volume.id)))

    async def load(self, agent_id: str) -> None:
        """Load the volume metadata from disk. An unreadable metadata file and its directory are left untouched."""
        self._agent_id = agent_id
        self._metadata = await asyncio.to_thread(self._read_all)
        await self.record_created()

    async def open(self, desired: TaskDesired) -> None:
        """Register a task's new persistent volumes, and check that the directories of its existing volumes are present.

        Raises ExecutorError.
        """
        persistent = [volume.name for volume in desired.spec.volumes if volume.persistent]
        if missing := sorted(set(persistent) - desired.volume_ids.keys()):
            raise PermanentError(f"no storage directory was assigned to volume {missing[0]}")
        if not persistent:
            return
        self.require_own_disk(desired.agent_id)
        for volume in (volume for volume in desired.spec.volumes if volume.name in desired.volume_ids):
            volume_id, name = desired.volume_ids[volume.name], build_volume_name(desired.workload, volume, desired.slot)
            await self.open_volume(
                HeldVolume(id=volume_id, namespace=desired.namespace, name=name, created_at_ms=desired.created_at_ms),
                protected=volume_id in desired.protected_volume_ids,
            )
            if volume.claim or volume.sub_path:
                await self._ensure_data_directory(volume_id, volume)

    def require_own_disk(self, agent_id: str) -> None:
        """Raise PermanentError if a task's volumes were created under a different agent ID. Such volumes are on a disk
        that this node no longer uses.
        """
        if agent_id != self._agent_id:
            raise PermanentError(
                "the task's volumes are unavailable: they are on a disk that this node no longer uses (the agent ID "
                "has changed)",
                hint="to start the task with new, empty volumes, run `cloudless volume release`",
            )

    async def open_volume(self, volume_info: HeldVolume, *, protected: bool = False) -> None:
        """Write the metadata file for a volume that is new on this node. For an existing volume, check that its
        directory still exists. A new volume that is `protected` is created in the pool.

        Raises ExecutorError, OSError.
        """
        if volume_info.id in self._deleting or volume_info.id in self.deleted_ids:
            raise PermanentError(
                f"volume {volume_info.name} was deleted from this node or moved to another node",
                hint="run `cloudless volume list` and `cloudless volume list --deleted` to find the data, or "
                "run `cloudless volume release` to start with an empty volume",
            )
        if self.pool is not None and self.is_pooled(volume_info.id):
            await self.pool.require()
        if volume_info.id in self._metadata:
            await self._require_directory(self._metadata[volume_info.id])
        else:
            await self._register(volume_info)
        is_new = self.has(volume_info.id) and not self._metadata[volume_info.id].created
        if self.pool is not None and protected and is_new:
            await self.pool.try_create(volume_info.id)

    async def _register(self, volume_info: HeldVolume) -> None:
        if self._is_full():
            raise PermanentError(
                f"this node already has {len(self._metadata)} persistent volumes, which is the limit",
                hint="run `cloudless volume delete` to remove a volume that you no longer need",
            )
        await self._save_metadata(VolumeMetadata(volume_info))
        self._on_change()

    def set_database(self, volume_id: str, database: str) -> None:
        """Record the kind of database that a volume contains, or "" for none. The value is not stored on disk."""
        if self._databases.get(volume_id, "") != database:
            self._databases[volume_id] = database
            self._on_change()

    def mark_has_data(self, volume_id: str) -> None:
        """Report that a volume contains data until the agent restarts, so that short-lived files cause one update."""
        if volume_id not in self._ids_with_data:
            self._ids_with_data.add(volume_id)
            self._on_change()

    async def was_purged(self, volume_id: str) -> bool:
        """Return whether a volume has been deleted on this node and can no longer be restored."""
        gone = self._data_dir / METADATA_DIR / f"{volume_id}{TOMBSTONE_SUFFIX}"
        return volume_id in self.deleted_ids and await asyncio.to_thread(gone.exists)

    async def record_created(self) -> None:
        """Mark each new volume as created in its metadata file once the volume's directory exists.

        Call this repeatedly, because write errors are ignored. Without this record, a volume on a disk that is later
        unmounted would be mistaken for a volume that was never created.
        """
        for volume_id in [volume_id for volume_id, metadata in self._metadata.items() if not metadata.created]:
            with suppress(OSError):
                exists = await asyncio.to_thread(volume_path(self._data_dir, volume_id).is_dir)
                metadata = self._metadata.get(volume_id)
                if exists and metadata is not None and volume_id not in self._deleting:
                    await self._save_metadata(replace(metadata, created=True))

    def has(self, volume_id: str) -> bool:
        """Return whether a volume exists on this node and is not being deleted."""
        return volume_id in self._metadata and volume_id not in self._deleting

    def get(self, volume_id: str) -> HeldVolume:
        if not self.has(volume_id):
            raise NotFound(f"the volume with ID {volume_id[:63]!r} is not stored on this node")
        return self._describe(volume_id)

    def is_pooled(self, volume_id: str) -> bool:
        """Return whether an active or deleted volume is stored in the pool."""
        return volume_id in self._pooled_ids

    async def link_to_pool(self, volume_id: str, create_link: Callable[[], None]) -> None:
        """Run the blocking function that makes a volume's path a symlink into the pool. Raises NotFound, OSError."""
        async with self._metadata_lock:
            self.get(volume_id)
            try:
                await asyncio.to_thread(create_link)
            finally:
                self._detect_pooled(volume_id)
                self._on_change()

    async def import_volume(self, volume_info: HeldVolume, staging_dir: Path, *, created: bool = True) -> None:
        """Turn the data that was copied into `staging_dir` into a persistent volume on this node.

        The directory must already be synced to disk. It may be a symlink into the pool, whose target does not exist
        yet unless `created` is true. Raises OSError, Conflict.
        """
        if volume_info.id in self.deleted_ids:
            raise Conflict(f"the copy of volume {volume_info.name} to this node was canceled")
        if self._is_full():  # coordinators would reject the node's report
            raise Conflict(f"this node already has {len(self._metadata)} persistent volumes, which is the limit")
        metadata = VolumeMetadata(replace(volume_info, pooled=False), created)
        await asyncio.to_thread(self._install_copy, metadata, staging_dir)
        self.attach(metadata)
        if volume_info.id in self.deleted_ids:  # a delete request arrived in the meantime and found no volume
            await self.delete(volume_info.id)
            raise Conflict(f"the copy of volume {volume_info.name} to this node was canceled")
        logger.info("installed a copy of volume {}/{} ({})", volume_info.namespace, volume_info.name, volume_info.id)
        self._on_change()

    async def delete(self, volume_id: str) -> None:
        """Delete a volume permanently if it exists on this node. Raises OSError; the caller should then retry."""
        metadata = self._metadata.get(volume_id)
        if metadata is None or volume_id in self._deleting:
            return
        self._deleting.add(volume_id)
        try:
            async with self._metadata_lock:
                pass  # wait for a running `link_to_pool`
            await asyncio.to_thread(self._delete, volume_id)
            self.deleted_ids.add(volume_id)
            del self._metadata[volume_id]
            self.on_removed(volume_id)
            logger.info("deleted volume {}/{} ({})", metadata.volume.namespace, metadata.volume.name, volume_id)
        finally:
            self._deleting.discard(volume_id)
        self._on_change()

    async def detach(self, volume_id: str, suffix: str) -> VolumeMetadata | None:
        """Unregister a volume from this node, but keep its directory.

        The metadata file is renamed to `<id><suffix>`. Returns the metadata, or None if the volume is not on this node.
        The caller reports the change. Raises OSError.
        """
        if not self.has(volume_id):
            return None
        self._deleting.add(volume_id)
        try:
            async with self._metadata_lock:
                path = self._data_dir / METADATA_DIR / f"{volume_id}.json"
                await asyncio.to_thread(path.rename, path.with_suffix(suffix))  # works on a full disk
                self.deleted_ids.add(volume_id)
                self.on_removed(volume_id)
                return self._metadata.pop(volume_id)
        finally:
            self._deleting.discard(volume_id)

    def attach(self, metadata: VolumeMetadata) -> None:
        """Add a volume to the agent's in-memory list of volumes. The volume's metadata file and directory must already
        exist on disk. The caller reports the change.
        """
        self._metadata[metadata.volume.id] = metadata
        self._detect_pooled(metadata.volume.id)

    @contextmanager
    def reserve(self) -> Iterator[None]:
        """Count an incoming volume toward the node's volume limit for the duration of the `with` block. Raises Conflict
        if the node has already reached the limit.
        """
        if self._is_full():
            raise Conflict(
                f"the node already has {len(self._metadata)} persistent volumes, which is the limit",
                hint="delete an unused volume from the node, then try again",
            )
        self._reserved += 1
        try:
            yield
        finally:
            self._reserved -= 1

    def _describe(self, volume_id: str) -> HeldVolume:
        volume = self._metadata[volume_id].volume
        return replace(volume, pooled=True) if self.is_pooled(volume_id) else volume

    def _detect_pooled(self, volume_id: str) -> None:
        if is_pooled(volume_path(self._data_dir, volume_id)):
            self._pooled_ids.add(volume_id)

    def _is_full(self) -> bool:
        return len(self._metadata) + self._reserved >= NODE_VOLUMES_MAX

    async def _require_directory(self, metadata: VolumeMetadata) -> None:
        if metadata.created:
            await asyncio.to_thread(self._require_path, metadata)
        elif await asyncio.to_thread(volume_path(self._data_dir, metadata.volume.id).is_dir):
            await self._save_metadata(replace(metadata, created=True))

    async def _ensure_data_directory(self, volume_id: str, volume: Volume) -> None:
        await asyncio.to_thread(self._create_data_directory, volume_id, volume)

    async def _save_metadata(self, metadata: VolumeMetadata) -> None:
        async with self._metadata_lock:  # tasks that start concurrently may share a claim and its metadata file
            await asyncio.to_thread(self._write, metadata)
            self._metadata[metadata.volume.id] = metadata

    # --- blocking file operations, which run outside the event loop ---

    def _create_data_directory(self, volume_id: str, volume: Volume) -> None:
        """Create a volume's data directory if it is missing. Some volumes need it before the executor runs."""
        path = data_path(self._data_dir, volume_id, volume).resolve()
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError):
            path.mkdir()
            path.chmod(EMPTY_MODE)
            sync_directory(path.parent)
            sync_directory(self._data_dir / VOLUMES)

    def _require_path(self, metadata: VolumeMetadata) -> None:
        restrict_directory(self._data_dir / VOLUMES)
        path = volume_path(self._data_dir, metadata.volume.id)
        self._detect_pooled(metadata.volume.id)  # the disk may have been mounted since the agent started
        if not path.is_dir():
            raise TemporaryError(
                f"the directory of volume {metadata.volume.name} is missing: {path}",
                hint="check that the volume's disk is mounted on the node",
            )

    def start_copy(self, volume_id: str) -> Path:
        """Create an empty staging directory for a volume copy, and return its path.

        After a crash, the directory is removed at the next agent start. Raises TemporaryError.
        """
        self.prepare_import()
        return Path(tempfile.mkdtemp(prefix=f"{STAGING_PREFIX}{volume_id}.", dir=self._data_dir / VOLUMES))

    def prepare_import(self) -> None:
        """Create the parent directories for a new volume.

        Raises TemporaryError if the directories of existing volumes are missing, because their disk may be unmounted
        and would hide the new volume when it is mounted again.
        """
        for metadata in tuple(self._metadata.values()):
            path = volume_path(self._data_dir, metadata.volume.id)
            if metadata.created and metadata.volume.id not in self._deleting and not is_pooled(path):
                self._require_path(metadata)
        self._create_directories()

    def _install_copy(self, metadata: VolumeMetadata, staging_dir: Path) -> None:
        """Move a received copy of a volume from the staging directory to its final path, and write the volume's
        metadata file.

        A crash between two steps leaves either nothing or a complete copy, which the next agent start imports.
        """
        pending_metadata = self._data_dir / METADATA_DIR / f"{metadata.volume.id}{COPIED_SUFFIX}"
        write_durably(pending_metadata, encode_metadata(metadata))
        staging_dir.rename(volume_path(self._data_dir, metadata.volume.id))
        for parent in {staging_dir.parent.absolute(), self._data_dir.absolute() / VOLUMES}:
            sync_directory(parent)
        pending_metadata.rename(pending_metadata.with_suffix(".json"))
        sync_directory(pending_metadata.parent)

    def _finish_copies(self) -> None:
        for pending_metadata in (self._data_dir / METADATA_DIR).glob(f"*{COPIED_SUFFIX}"):
            path = volume_path(self._data_dir, pending_metadata.stem)
            if is_pooled(path) or path.is_dir():
                pending_metadata.rename(pending_metadata.with_suffix(".json"))
            elif any(path.parent.glob(f"{STAGING_PREFIX}*")):  # otherwise, the copy may be on an unmounted disk
                pending_metadata.unlink()

    def _create_directories(self) -> None:
        for name in (VOLUMES, METADATA_DIR):
            (self._data_dir / name).mkdir(mode=MODE, exist_ok=True)
        restrict_directory(self._data_dir / VOLUMES)  # a disk may have been mounted there since the agent started

    def _write(self, metadata: VolumeMetadata) -> None:
        self._create_directories()
        if metadata.created and self.is_pooled(metadata.volume.id):
            # The directory is on another file system, and must reach the disk before the record of its creation.
            sync_filesystem(volume_path(self._data_dir, metadata.volume.id))
        write_durably(self._data_dir / METADATA_DIR / f"{metadata.volume.id}.json", encode_metadata(metadata))

    def _delete(self, volume_id: str) -> None:
        remove_volume_directory(volume_path(self._data_dir, volume_id))
        metadata_path = self._data_dir / METADATA_DIR / f"{volume_id}.json"
        with suppress(FileNotFoundError):
            metadata_path.rename(
                metadata_path.with_suffix(TOMBSTONE_SUFFIX)
            )  # creating a new file would fail on a full disk
        sync_directory(metadata_path.parent)

    def _read_tombstones(self) -> list[str]:
        """Read the IDs of deleted volumes from their tombstone files. The oldest tombstones are removed if there are
        too many.
        """
        tombstones = sorted(
            (self._data_dir / METADATA_DIR).glob(f"*{TOMBSTONE_SUFFIX}"),
            key=lambda path: path.stat().st_ctime_ns,
            reverse=True,
        )
        for path in tombstones[TOMBSTONES_MAX:]:
            path.unlink()
        return [path.stem for path in tombstones[:TOMBSTONES_MAX]]

    def _read_all(self) -> dict[str, VolumeMetadata]:
        restrict_directory(self._data_dir / VOLUMES)
        self._finish_copies()
        self.deleted_ids.update(self._read_tombstones())
        discard_leftovers(self._data_dir / VOLUMES, STAGING_PREFIX)
        self._pooled_ids = {path.name for path in (self._data_dir / VOLUMES).glob("*") if is_pooled(path)}
        metadata_by_id: dict[str, VolumeMetadata] = {}
        for path in sorted((self._data_dir / METADATA_DIR).glob("*.json")):
            try:
                metadata = decode_metadata(json.loads(path.read_bytes()))
            except (OSError, ValueError, KeyError, TypeError) as error:
                logger.error("ignoring the unreadable volume metadata file {}: {}", path, error)
                continue
            if metadata.volume.id == path.stem:
                metadata_by_id[path.stem] = metadata
        for metadata in (metadata for metadata in metadata_by_id.values() if is_claim(metadata.volume.name)):
            for unfinished in volume_path(self._data_dir, metadata.volume.id).glob(f"{STAGING_PREFIX}*"):
                shutil.rmtree(unfinished, ignore_errors=True)
        return metadata_by_id


def encode_metadata(metadata: VolumeMetadata) -> str:
    """Serialize a volume's metadata as JSON."""
    volume_info = metadata.volume
    document = {
        "id": volume_info.id,
        "namespace": volume_info.namespace,
        "name": volume_info.name,
        "created_at_ms": volume_info.created_at_ms,
        "made": metadata.created,
    }
    return json.dumps(document)


def decode_metadata(document: dict[str, Any]) -> VolumeMetadata:
    """Parse a volume's metadata from its JSON document. Raises ValueError, KeyError, TypeError."""
    volume_info = HeldVolume(
        id=str(document["id"]),
        namespace=str(document["namespace"]),
        name=str(document["name"]),
        created_at_ms=int(document["created_at_ms"]),
    )
    if not all(map(NAME_PATTERN.fullmatch, (volume_info.id, volume_info.namespace))):
        raise ValueError("the volume metadata contains an invalid volume ID or namespace")
    return VolumeMetadata(volume_info, bool(document["made"]))
