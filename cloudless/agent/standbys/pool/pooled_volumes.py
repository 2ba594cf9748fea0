"""Look up the subvolumes of volumes, and create volumes in the pool from directories or snapshots."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from pathlib import Path

from cloudless.adapters.btrfs.subvolumes import create_snapshot, delete_subvolume, has_nested_subvolumes, is_subvolume
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.agent.standbys.pool.clone_replay import Replay, replay_onto_clone
from cloudless.agent.standbys.pool.conversion import VolumeConverter
from cloudless.agent.standbys.pool.volume_operations import VolumeOperations
from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.state.pool_layout import CONTENT, link_subvolume
from cloudless.agent.state.volumes import CLAIM_DATA, STAGING_PREFIX, VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.core.model import HeldVolume
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.volumes.names import is_claim, is_valid_name
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound

ORIGIN = "origin"
"""The file in a cloned subvolume that names the snapshot from which it was created."""
OTHER_ORIGIN = "cloned-from"
"""Replaces `ORIGIN` if the snapshot belongs to another volume, whose standby must not count as promoted."""


class PooledVolumes:
    """The volumes in the pool. The methods are idempotent and raise CloudlessError."""

    def __init__(
        self, pool: VolumePool, volumes: VolumeStore, converter: VolumeConverter, images: ImageVolumeState | None
    ) -> None:
        self.pool = pool
        self.converter = converter
        self._volumes = volumes
        self._images = images
        self._operations = VolumeOperations()

    async def get_subvolume(self, volume_id: str) -> Path:
        """Return the subvolume of a volume, after verifying that it contains all of the volume's data."""
        volume = self._volumes.get(volume_id)
        if not volume.pooled:
            raise Conflict(f"volume {volume.name} has not been moved into the node's pool yet")
        subvolume = self.pool.subvolumes_dir / volume_id
        async with self._operations.lock(volume_id):
            await self._volumes.open_volume(volume)
            if await asyncio.to_thread(has_nested_subvolumes, subvolume):
                raise Conflict(
                    f"a snapshot of volume {volume.name} would be incomplete, because the volume contains nested "
                    "Btrfs subvolumes",
                    hint="replace them with ordinary directories, or unprotect the volume and use volume backups",
                )
        for entry in await self._images.locate_unmigrated(volume_id) if self._images else ():
            raise Conflict(
                f"a snapshot of volume {volume.name} would be incomplete, because the data in {entry.path} is still "
                f"stored in Docker volume {entry.short_name}",
                hint=f"restart container {entry.task_id} to migrate the data",
            )
        return subvolume

    async def convert(self, volume_id: str, *, final: bool) -> None:
        await self.converter.convert(volume_id, final=final)

    async def clone(
        self, snapshot: Path, directory: HeldVolume, origin_file: str = ORIGIN, replay: Replay | None = None
    ) -> None:
        """Create a writable volume from a snapshot. Raises Conflict if the ID is in use for other data."""
        validate_directory(directory)
        await self.pool.require()
        async with self._operations.lock(directory.id):
            if self._volumes.has(directory.id):
                await asyncio.to_thread(self._require_origin, snapshot, directory, origin_file)
            else:
                await run_to_completion(self._install_clone(snapshot, directory, origin_file, replay))

    async def _install_clone(
        self, snapshot: Path, directory: HeldVolume, origin_file: str, replay: Replay | None
    ) -> None:
        path = volume_path(self.pool.data_dir, directory.id)
        if directory.id in self._volumes.deleted_ids or await asyncio.to_thread(os.path.lexists, path):
            raise Conflict(f"cannot create volume {directory.name}: the ID {directory.id} has already been used")
        link = path.with_name(f"{STAGING_PREFIX}{directory.id}.clone")
        try:
            create = partial(self._create_clone, snapshot, directory, link, origin_file)
            has_content = await asyncio.to_thread(create)
            if replay is not None:
                await replay_onto_clone(self.pool.subvolumes_dir / directory.id, replay, create)
            await self._volumes.import_volume(directory, link, created=has_content)
        finally:
            await asyncio.to_thread(self._discard_unused_clone, path, link)

    def _create_clone(self, snapshot: Path, directory: HeldVolume, link: Path, origin_file: str) -> bool:
        """Return whether the clone has a directory. A snapshot from before the first task's start has none."""
        if not is_subvolume(snapshot):
            raise NotFound(f"the snapshot of volume {directory.name} does not exist on this node")
        _validate_layout(snapshot, directory)
        self._volumes.prepare_import()
        subvolume = self.pool.subvolumes_dir / directory.id
        delete_subvolume(subvolume)  # a crash may have left a clone that was never installed
        create_snapshot(snapshot, subvolume, read_only=False)
        for name in set(os.listdir(subvolume)) - {CONTENT}:
            remove_tree(subvolume / name)
        (subvolume / origin_file).write_text(os.path.relpath(snapshot, self.pool.path))
        link.unlink(missing_ok=True)
        link_subvolume(self.pool.data_dir, directory.id, link)
        return link.is_dir()

    def _discard_unused_clone(self, path: Path, link: Path) -> None:
        with suppress(OSError):
            link.unlink()  # fails if the clone has been installed, which renames the symlink
            delete_subvolume(self.pool.subvolumes_dir / path.name)

    def _require_origin(self, snapshot: Path, directory: HeldVolume, origin_file: str) -> None:
        origin = self.pool.subvolumes_dir / directory.id / origin_file
        if not origin.exists() or origin.read_text() != os.path.relpath(snapshot, self.pool.path):
            raise Conflict(f"the directory {directory.id} of volume {directory.name} already exists with other data")


def validate_directory(directory: HeldVolume) -> None:
    has_valid_ids = all(map(NAME_PATTERN.fullmatch, (directory.id, directory.namespace)))
    if not has_valid_ids or not is_valid_name(directory.name):
        raise InvalidSpec([FieldViolation("directory", "must have a valid ID, namespace and name")])


def _validate_layout(snapshot: Path, directory: HeldVolume) -> None:
    """Reject a snapshot from another node in which a symlink would make a task mount a directory of this host."""
    content = snapshot / CONTENT
    for path in (content, content / CLAIM_DATA) if is_claim(directory.name) else (content,):
        if path.is_symlink() or (path.exists() and not path.is_dir()):
            raise Conflict(f"the snapshot of volume {directory.name} is damaged: {path} is not a directory")
