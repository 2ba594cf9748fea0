"""Store the state of the volume trash on disk. All methods block, and each step is crash-safe.

::

    <data>/volume-notes/<id>.deleted     the metadata of a deleted volume; its directory stays in `volumes/`
    <data>/volume-notes/<id>.purging     the directory is being removed, and can no longer be restored
    <data>/volume-notes/<id>.restoring   the metadata of a restored volume, until its directory has been renamed
    <data>/volume-notes/retention        the remaining retention time of each deleted volume

Deleting and purging only rename the metadata file, so both work on a full disk.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import clone_recursively, delete_subvolume
from cloudless.adapters.host.durable_files import sync_directory, write_durably
from cloudless.agent.state.pool_layout import (
    CONTENT,
    POOL_STAGING,
    SUBVOLUMES,
    is_pooled,
    link_subvolume,
    remove_volume_directory,
)
from cloudless.agent.state.volumes import (
    CLAIM_DATA,
    METADATA_DIR,
    MODE,
    TOMBSTONE_SUFFIX,
    VolumeMetadata,
    decode_metadata,
    encode_metadata,
    volume_path,
)
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.names import is_claim

DELETED, PURGING, RESTORING = ".deleted", ".purging", ".restoring"
RETENTION = "retention"
_UNREADABLE = (OSError, ValueError, KeyError, TypeError)


@dataclass(frozen=True, slots=True)
class Retention:
    """A checkpoint of a trash entry. `remaining_s` is the time until it expires."""

    metadata: VolumeMetadata
    deleted_at_ms: int
    remaining_s: float
    purge_reason: str = ""


class TrashFiles:
    """Manages the files of the volume trash in an agent's data directory."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._metadata_dir = data_dir / METADATA_DIR

    def read_metadata(self, suffix: str) -> list[VolumeMetadata]:
        """Read the volume metadata files that have the given suffix.

        An unreadable file is skipped, and its volume directory is left in place.
        """
        notes = []
        for path in sorted(self._metadata_dir.glob(f"*{suffix}")):
            try:
                note = decode_metadata(json.loads(path.read_bytes()))
            except _UNREADABLE as error:
                logger.error("ignoring the unreadable volume metadata file {}: {}", path, error)
                continue
            if note.volume.id == path.stem:
                notes.append(note)
        return notes

    def read_retention(self) -> list[Retention]:
        """Read how long each deleted volume remains in the trash. Return an empty list if the checkpoint file is
        missing or unreadable.
        """
        try:
            return [
                Retention(decode_metadata(json.loads(note)), int(deleted_at_ms), float(remaining_s), str(reason))
                for note, deleted_at_ms, remaining_s, reason in json.loads(
                    (self._metadata_dir / RETENTION).read_bytes()
                )
            ]
        except _UNREADABLE:
            return []

    def write_retention(self, entries: Iterable[Retention]) -> None:
        """Save the remaining retention time of each deleted volume to the checkpoint file. Raises OSError."""
        rows = [
            (encode_metadata(entry.metadata), entry.deleted_at_ms, entry.remaining_s, entry.purge_reason)
            for entry in entries
        ]
        write_durably(self._metadata_dir / RETENTION, json.dumps(rows))

    def discard_metadata(self, volume_id: str) -> None:
        """Delete the trash metadata of a volume, but keep the volume's data. Raises OSError."""
        self._metadata_path(volume_id, DELETED).unlink(missing_ok=True)

    def mark_purging(self, volume_id: str) -> None:
        """Mark a deleted volume for permanent removal, so that it can no longer be restored. Raises OSError."""
        with suppress(FileNotFoundError):
            self._metadata_path(volume_id, DELETED).rename(self._metadata_path(volume_id, PURGING))

    def remove_data(self, volume_id: str) -> None:
        """Remove the directory of a volume that is marked as purging. Raises OSError."""
        sync_directory(self._metadata_dir)  # after a crash, a partly removed volume must not appear restorable
        remove_volume_directory(volume_path(self._data_dir, volume_id))
        with suppress(FileNotFoundError):
            self._metadata_path(volume_id, PURGING).rename(self._metadata_path(volume_id, TOMBSTONE_SUFFIX))

    def restore(self, deleted: VolumeMetadata, restored: VolumeMetadata) -> None:
        """Restore a deleted volume by renaming its directory. `restored` is the metadata that the volume has afterward.
        Raises OSError.

        The rename is the commit point. After a failure, `recover_restores` finishes the restore or rolls it back.
        """
        source, target = self._find_rename(deleted, restored)
        document = {**json.loads(encode_metadata(restored)), "source": json.loads(encode_metadata(deleted))}
        write_durably(self._metadata_path(restored.volume.id, RESTORING), json.dumps(document))
        if restored.created and is_pooled(volume_path(self._data_dir, deleted.volume.id)):
            self._restore_subvolume(deleted.volume, restored.volume)
        elif restored.created:
            target.parent.mkdir(mode=MODE, exist_ok=True)
            source.rename(target)
        self._finish_restore(deleted, restored)

    def has_data(self, note: VolumeMetadata) -> bool:
        """Return whether the directory with the volume's data exists."""
        path = volume_path(self._data_dir, note.volume.id)
        return (path / CLAIM_DATA if is_claim(note.volume.name) else path).is_dir()

    def recover_restores(self) -> list[tuple[str, VolumeMetadata | None]]:
        """Finish or roll back volume restores that were interrupted. Return the restores that were not rolled back.

        Each result is a volume ID and the metadata of the restored volume. The metadata is None if the outcome is
        unknown, for example because the disk is not mounted. Such a volume must not be purged.
        """
        results: list[tuple[str, VolumeMetadata | None]] = []
        for restored in self.read_metadata(RESTORING):
            intent = self._metadata_path(restored.volume.id, RESTORING)
            deleted = decode_metadata(json.loads(intent.read_bytes())["source"])
            source, target = self._find_rename(deleted, restored)
            try:
                if target.is_dir() or not restored.created:
                    self._finish_restore(deleted, restored)
                    results.append((deleted.volume.id, restored))
                    continue
                source.stat()
                with suppress(FileNotFoundError):
                    volume_path(self._data_dir, restored.volume.id).rmdir()
                intent.unlink()
            except OSError as error:
                logger.error(
                    "cannot recover from the interrupted undelete operation on volume {}: {}",
                    restored.volume.name,
                    error,
                )
                results.append((deleted.volume.id, None))
        return results

    def _restore_subvolume(self, deleted: HeldVolume, restored: HeldVolume) -> None:
        """Restore a volume in the pool from a snapshot. Creating the symlink is the commit point."""
        staging = self._data_dir / POOL_STAGING / f"undelete-{restored.id}"
        delete_subvolume(staging)
        clone_recursively(self._data_dir / SUBVOLUMES / deleted.id, staging)
        if is_claim(deleted.name) != is_claim(restored.name):
            content = staging / CONTENT
            previous = content.rename(staging / f".{deleted.id}")
            if is_claim(deleted.name):
                (previous / CLAIM_DATA).rename(content)
            else:
                content.mkdir(mode=MODE)
                previous.rename(content / CLAIM_DATA)
        delete_subvolume(self._data_dir / SUBVOLUMES / restored.id)  # left by an attempt that was rolled back
        staging.rename(self._data_dir / SUBVOLUMES / restored.id)
        link_subvolume(self._data_dir, restored.id, volume_path(self._data_dir, restored.id))

    def _finish_restore(self, deleted: VolumeMetadata, restored: VolumeMetadata) -> None:
        if restored.created:
            target = self._find_rename(deleted, restored)[1]
            sync_directory(target.parent)
            sync_directory(volume_path(self._data_dir, restored.volume.id).parent)
        self.mark_purging(deleted.volume.id)
        self.remove_data(deleted.volume.id)  # at most the lock files and folder state of a claim are left
        intent = self._metadata_path(restored.volume.id, RESTORING)
        intent.rename(intent.with_suffix(".json"))
        with suppress(OSError):  # if the rename is lost, the next start repeats it
            sync_directory(self._metadata_dir)

    def _find_rename(self, deleted: VolumeMetadata, restored: VolumeMetadata) -> tuple[Path, Path]:
        """Return the source and target paths for restoring a volume.

        A claim stores its data in a subdirectory, and other volumes do not.
        """
        source, target = (volume_path(self._data_dir, note.volume.id) for note in (deleted, restored))
        was_claim, becomes_claim = is_claim(deleted.volume.name), is_claim(restored.volume.name)
        if was_claim == becomes_claim:
            return source, target
        return (source / CLAIM_DATA, target) if was_claim else (source, target / CLAIM_DATA)

    def _metadata_path(self, volume_id: str, suffix: str) -> Path:
        return self._metadata_dir / f"{volume_id}{suffix}"
