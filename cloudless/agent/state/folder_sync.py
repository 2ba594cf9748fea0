"""Sync the files of an uploaded folder into a volume claim.

::

    <data>/volumes/<id>/folder.json   the last applied index, and the indexes of unfinished syncs

The changes are planned by `core.volumes.folder_sync`. An index is recorded as started before any file is changed, and
as applied after all files are on disk.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.host.artifact_files import ReadContent, adjust_permissions
from cloudless.adapters.host.database_detection import find_databases
from cloudless.adapters.host.durable_files import write_durably
from cloudless.adapters.host.volume_files import VolumeTree
from cloudless.core.artifacts.file_index import Entry, EntryKind, Index
from cloudless.core.volumes.folder_safeguards import find_protected_paths
from cloudless.core.volumes.folder_sync import (
    ROOT,
    DiskState,
    Versions,
    find_changed,
    keep_entries,
    list_already_applied,
    plan_folder,
)

STATE_FILE = "folder.json"


@dataclass(frozen=True, slots=True)
class SyncState:
    """The sync state of a claim that is populated from a folder.

    `digest` is the applied folder version, or "" if there is none, and `index` is its index. `since_ms` is the time
    when that version was requested. `begun` lists the indexes of unfinished syncs, oldest first. `generated` lists the
    files of the index that the volume had first. A sync never deletes them, because other checkouts may not have them.
    `preexisting` lists the paths that a task had changed before a folder version changed them in the same way. A
    rollback does not undo these changes.
    """

    digest: str = ""
    since_ms: int = 0
    index: Index = ()
    begun: tuple[Index, ...] = ()
    generated: tuple[str, ...] = ()
    preexisting: tuple[str, ...] = ()

    def needs_sync(self, digest: str, since_ms: int) -> bool:
        """Return whether the volume must be synced to the requested folder version."""
        return bool(self.begun) if digest == self.digest else since_ms >= self.since_ms


def read_sync_state(volume: Path) -> SyncState:
    """Read the record of the last folder sync into a volume. `volume` is the data directory of the volume claim. Raises
    OSError.
    """
    try:
        document = json.loads(volume.with_name(STATE_FILE).read_bytes())
        unfinished = tuple(map(_read_index, document["begun"]))
        index = _read_index(document["index"])
        generated, preexisting = tuple(document.get("generated", ())), tuple(document.get("preexisting", ()))
        return SyncState(str(document["digest"]), int(document["since_ms"]), index, unfinished, generated, preexisting)
    except FileNotFoundError:
        return SyncState()
    except (ValueError, KeyError, TypeError) as error:
        logger.error(
            "cannot read the folder sync state file {}: {}; all files in the volume are treated as if tasks had "
            "written them",
            volume.parent / STATE_FILE,
            error,
        )
        return SyncState()


def copy_sync_state(source: Path, volume: Path) -> None:
    """Record that a claim replaces the claim `source`, so that the same folder version is not applied again."""
    if (state := read_sync_state(source)) != SyncState():
        _write(volume, state)


def sync_folder(
    volume: Path,
    target: SyncState,
    read: ReadContent,
    mounted: Collection[str] = (),
    *,
    reverted: Collection[str] = (),
) -> list[str]:
    """Copy a version of an uploaded folder into a persistent volume. Return the paths that were not updated. Raises
    OSError.

    `mounted` lists the files that tasks may have mounted individually. `reverted` has the digests of the versions that
    `target` rolls back.
    """
    applied, new = read_sync_state(volume), adjust_permissions(target.index)
    if not applied.index and not os.listdir(volume):  # a new claim, whose mode and owner are still the defaults
        status = volume.stat()
        top = Entry(
            path=ROOT, kind=EntryKind.DIRECTORY, mode=status.st_mode & 0o7777, user=status.st_uid, group=status.st_gid
        )
        applied = replace(applied, index=(top,))
    tree = VolumeTree(volume)
    servers = {database.kind for database in find_databases(volume, with_sqlite=False)}
    is_rollback = applied.digest in reverted
    # An unfinished sync is undone by a rollback, or earlier if a task of the applied version restarts.
    latest = applied.begun[-1] if applied.begun else applied.index
    undoes_latest = is_rollback or bool(applied.begun and (reverted or target.digest == applied.digest))
    unreverted = find_changed([latest], new).keys() & applied.preexisting if undoes_latest else set()
    new = keep_entries(new, latest, unreverted)
    guarded = find_protected_paths(
        applied.index, applied.begun, new, tree.has, tree.is_sqlite, servers, is_rollback=is_rollback
    )
    generated = _find_generated(applied, new, tree)
    paths = {entry.path for entry in new}
    omitted = set(filter(tree.has, generated - paths))
    guarded = {path: path for path in omitted} | guarded
    applied = replace(applied, generated=tuple(sorted(generated)))
    new, *before = (tuple(e for e in index if e.path not in guarded) for index in (new, applied.index, *applied.begun))
    changed = {path: versions for path, versions in find_changed(before, new).items() if path not in unreverted}
    disk = tree.observe(changed, new)
    plan = plan_folder(changed, new, disk)
    preexisting = _update_preexisting(applied, changed, new, disk)
    unfinished = (*(index for index in applied.begun if index != new), new)
    _write(volume, replace(applied, begun=unfinished, preexisting=preexisting))
    changed_concurrently = tree.apply_plan(plan, read, mounted)
    since_ms = max(target.since_ms, applied.since_ms)
    # An omitted file stays in the index, so that an edit from another checkout still applies.
    index = (*new, *(entry for entry in applied.index if entry.path in omitted))
    generated &= paths | omitted
    _write(volume, SyncState(target.digest, since_ms, index, (), tuple(sorted(generated)), preexisting))
    return sorted({*plan.kept, *unreverted, *changed_concurrently, *guarded.values()})


def _find_generated(applied: SyncState, new: Index, tree: VolumeTree) -> set[str]:
    synced = {entry.path for index in (applied.index, *applied.begun) for entry in index}
    added = (entry.path for entry in new if entry.kind is EntryKind.FILE and entry.path not in synced)
    return {*applied.generated, *filter(tree.has, added)}


def _update_preexisting(applied: SyncState, changed: Versions, new: Index, disk: DiskState) -> tuple[str, ...]:
    known, already_applied = set(applied.preexisting), list_already_applied(changed, new, disk)
    by_tasks = already_applied
    for position in range(1, len(applied.begun) + 1):  # An unfinished sync may have written the content that it has.
        unfinished = {path: (versions[position],) for path, versions in changed.items()}
        by_tasks = by_tasks & list_already_applied(unfinished, new, disk)
    return tuple(sorted(known.difference(changed) | (known & already_applied) | by_tasks))


def _write(volume: Path, applied: SyncState) -> None:
    write_durably(volume.with_name(STATE_FILE), json.dumps(asdict(applied), default=lambda kind: kind.value))


def _read_index(entries: list[dict[str, Any]]) -> Index:
    return tuple(Entry(**{**entry, "kind": EntryKind(entry["kind"])}) for entry in entries)
