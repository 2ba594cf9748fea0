"""The copies of volumes on this node.

::

    <data>/volumes/restore_points/<volume ID>@<snapshot ID>/volume/     the copy of the volume's whole directory
    <data>/volumes/restore_points/<volume ID>@<snapshot ID>/copy.json   the `StoredCopy`
    <data>/volumes/restore_points/<volume ID>.partial/                  a copy that is being made or was interrupted

A copy gets its final name only after it is on disk, and loses that name before it is updated. A deletion removes
`copy.json` first. The copies of a volume are deleted when the volume leaves the node. The methods raise CloudlessError
or OSError.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, fields
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.adapters.host.durable_files import remove_durably, sync_directory, write_durably
from cloudless.adapters.volume_backups.tree_sync import COPY_NAME, remove_tree
from cloudless.agent.standbys.pool.pooled_volumes import validate_directory
from cloudless.agent.standbys.snapshots.files import build_name
from cloudless.agent.standbys.snapshots.store import run_blocking
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.state.volumes import MODE, PARTIAL_SUFFIX, RESTORE_POINTS, VolumeStore, volume_path
from cloudless.core.model import HeldVolume
from cloudless.errors import Conflict

METADATA = "copy.json"
PARTIAL_RETENTION_S = 600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredCopy:
    """A complete copy. It has no content if it `is_omitted`, or if no task had created the volume's directory yet.

    `instant_ns` is the time of the copy on this node's clock, which is meaningful only within the clock's `epoch`.
    """

    volume_id: str
    id: str
    captured_at_ms: int = 0
    label: str = ""
    size_bytes: int = 0
    is_omitted: bool = False
    has_content: bool = False
    epoch: str = ""
    instant_ns: int = 0

    @property
    def name(self) -> str:
        return build_name(self.volume_id, self.id)


class CopyStore:
    """Identifies copies by `StoredCopy.name`. An agent must have only one instance."""

    def __init__(self, data_dir: Path, volumes: VolumeStore, reserve_mb: int) -> None:
        self.data_dir = data_dir.absolute()
        self.root = self.data_dir / RESTORE_POINTS
        self.reserve_mb = reserve_mb
        self._volumes = volumes
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._unsynced_names: set[str] = set()
        self._expiries: dict[str, asyncio.TimerHandle] = {}
        self._cleanups: set[asyncio.Task[None]] = set()

    async def load(self) -> None:
        """Clean up after a crash, in the background. Call this after loading the trash."""
        with suppress(OSError):
            for volume_id in set(map(_parse_volume_id, await asyncio.to_thread(self._list_names))):
                self._start_cleanup(volume_id, keeps_partial=True)
                self.expire_partial(volume_id)

    def lock_volume(self, volume_id: str) -> asyncio.Lock:
        """Return the lock that must be held while the copies of a volume are changed."""
        return self._locks.setdefault(volume_id, asyncio.Lock())

    def get_partial_path(self, volume_id: str) -> Path:
        return self.root / f"{volume_id}{PARTIAL_SUFFIX}"

    async def list_copies(self) -> list[StoredCopy]:
        """Return the complete copies, oldest first."""
        copies = await asyncio.to_thread(lambda: [_read(self.root / name) for name in self._list_names()])
        listed = [copy for copy in copies if copy is not None and copy.name not in self._unsynced_names]
        stored = [copy for copy in listed if copy.volume_id not in self._volumes.deleted_ids]
        return sorted(stored, key=lambda copy: (copy.id, copy.volume_id))

    async def prepare(self, bases: Mapping[str, Path | None], obsolete: Collection[Path]) -> None:
        """Turn the base of each volume ID into its partial copy, which starts empty without a base."""
        await run_blocking(partial(self._prepare, bases, obsolete))

    async def publish(self, copies: Sequence[StoredCopy]) -> None:
        """Give the partial copies their final names. Their contents must already be on disk."""
        names = {copy.name for copy in copies}
        self._unsynced_names |= names
        try:
            await run_blocking(partial(self._publish, copies))
        finally:
            self._unsynced_names -= names

    async def delete(self, volume_id: str, name: str) -> bool:
        """Return whether the copy existed. Wait for a running copy of the volume, which may be about to create it."""
        async with self.lock_volume(volume_id):
            exists = await asyncio.to_thread(os.path.lexists, self.root / name)
            if exists:
                await run_blocking(partial(_remove, self.root / name))
            return exists

    async def promote(self, name: str, directory: HeldVolume) -> bool:
        """Turn a copy into a new volume directory by renaming it. Return False if the copy does not exist."""
        validate_directory(directory)
        async with self.lock_volume(_parse_volume_id(name)):
            copy = await asyncio.to_thread(_read, self.root / name)
            if copy is not None and not self._volumes.has(directory.id):
                await run_to_completion(self._install(copy, directory))
            return copy is not None

    def expire_partial(self, volume_id: str, delay_s: float = PARTIAL_RETENTION_S) -> None:
        """Delete a volume's partial copy, unless another copy has continued it within the delay."""
        self.keep_partial(volume_id)
        self._expiries[volume_id] = asyncio.get_running_loop().call_later(delay_s, self._start_cleanup, volume_id)

    def keep_partial(self, volume_id: str) -> None:
        if (expiry := self._expiries.pop(volume_id, None)) is not None:
            expiry.cancel()

    def discard_all(self, volume_id: str) -> None:
        """Delete the copies of a volume that has left the node, in the background."""
        self.keep_partial(volume_id)
        self._start_cleanup(volume_id)

    async def _install(self, copy: StoredCopy, directory: HeldVolume) -> None:
        if copy.is_omitted:
            raise Conflict(f"cannot restore volume {directory.name}: it was too large to be part of the restore point")
        is_used = await asyncio.to_thread(os.path.lexists, volume_path(self.data_dir, directory.id))
        if is_used or directory.id in self._volumes.deleted_ids:
            raise Conflict(f"cannot create volume {directory.name}: the ID {directory.id} has already been used")
        if copy.has_content:
            await self._volumes.import_volume(directory, self.root / copy.name / COPY_NAME)
        else:
            await self._volumes.open_volume(directory)
        await asyncio.to_thread(_remove, self.root / copy.name)

    def _start_cleanup(self, volume_id: str, keeps_partial: bool = False) -> None:
        cleanup = asyncio.create_task(self._clean_up(volume_id, keeps_partial))
        self._cleanups.add(cleanup)
        cleanup.add_done_callback(self._cleanups.discard)

    async def _clean_up(self, volume_id: str, keeps_partial: bool) -> None:
        async with self.lock_volume(volume_id):
            is_deleted = volume_id in self._volumes.deleted_ids
            try:
                await run_blocking(partial(self._remove_unused, volume_id, is_deleted, keeps_partial))
            except OSError as error:
                logger.warning("cannot delete the unused copies of volume {}: {}", volume_id, error)

    # --- blocking file operations, which run outside the event loop ---

    def _list_names(self) -> list[str]:
        try:
            return os.listdir(self.root)
        except FileNotFoundError:
            return []

    def _prepare(self, bases: Mapping[str, Path | None], obsolete: Collection[Path]) -> None:
        with suppress(FileExistsError):
            self.root.mkdir(MODE)
            sync_directory(self.root.parent)
        for path in obsolete:
            _remove(path)
        for volume_id, base in bases.items():
            path = self.get_partial_path(volume_id)
            if base != path:
                remove_tree(path)
                if base is not None:
                    base.rename(path)
            path.mkdir(MODE, exist_ok=True)
        sync_directory(self.root)  # after a power cut, a half-updated copy must not have its old name

    def _publish(self, copies: Sequence[StoredCopy]) -> None:
        for copy in copies:
            write_durably(self.get_partial_path(copy.volume_id) / METADATA, json.dumps(asdict(copy)))
        for copy in copies:
            _remove(self.root / copy.name)  # a crash may have interrupted its deletion
            self.get_partial_path(copy.volume_id).rename(self.root / copy.name)
        sync_directory(self.root)

    def _remove_unused(self, volume_id: str, is_deleted: bool, keeps_partial: bool) -> None:
        for path in (self.root / name for name in self._list_names() if _parse_volume_id(name) == volume_id):
            is_wanted = keeps_partial if path == self.get_partial_path(volume_id) else _read(path) is not None
            if is_deleted or not is_wanted:
                _remove(path)


def _parse_volume_id(name: str) -> str:
    return name.removesuffix(PARTIAL_SUFFIX).partition("@")[0]


def _read(directory: Path) -> StoredCopy | None:
    """Return None for a copy that is partial, partly deleted or promoted."""
    if "@" not in directory.name:
        return None
    try:
        values = json.loads((directory / METADATA).read_bytes())
        copy = StoredCopy(**{field.name: values[field.name] for field in fields(StoredCopy)})
        if copy.has_content:
            os.stat(directory / COPY_NAME)
    except (FileNotFoundError, NotADirectoryError, ValueError, KeyError, TypeError):
        return None
    return copy


def _remove(directory: Path) -> None:
    with suppress(FileNotFoundError):
        remove_durably(directory / METADATA)
    remove_tree(directory)
