"""Plan the file changes that update a volume to a new version of an uploaded folder. Changes that tasks have made are
preserved.

::

    folder entry since the last sync     entry in the volume            action
    ───────────────────────────────────  ─────────────────────────────  ───────────────────────────
    unchanged                            any                            none
    changed, added or deleted            unchanged since the last sync  update it from the folder
    changed, added or deleted            same as in the new folder      none
    changed, added or deleted            changed, created or deleted    keep it and report it

Content, mode and owner are compared separately. Many images change the owner of their files on every start, and those
files must still receive new content. Changes from an update that a crash interrupted count as applied, so any version
can be synced afterwards.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from posixpath import dirname

from cloudless.core.artifacts.file_index import Entry, EntryKind, Index

ROOT = "."
Versions = Mapping[str, tuple[Entry | None, ...]]
"""Maps each path to its entry in every index that was fully or partially applied."""


@dataclass(frozen=True, slots=True)
class DiskState:
    """The entries that a volume contains at the paths returned by `list_paths`.

    A file without `sha256` does not match any file in a folder. `directories_with_other_files` lists the directories
    that also contain other entries.
    """

    entries: Mapping[str, Entry]
    directories_with_other_files: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class FolderPlan:
    """The changes that sync a volume with its folder.

    Apply `removals` first (children before parents), then `writes` (parents before children), and finally
    `metadata_updates`, which only change the mode and owner.
    """

    removals: tuple[str, ...] = ()
    writes: tuple[Entry, ...] = ()
    metadata_updates: tuple[Entry, ...] = ()
    kept: tuple[str, ...] = ()


def find_changed(applied: Sequence[Index], new: Index) -> Versions:
    """Return the paths that differ between the new folder version and any previously applied version.

    Parent directories come before their children.
    """
    applied_entries, desired = (
        [{entry.path: entry for entry in index} for index in applied],
        {entry.path: entry for entry in new},
    )
    versions = (
        (path, tuple(entries.get(path) for entries in applied_entries))
        for path in _sort_parents_first(set(desired).union(*applied_entries))
    )
    return {path: before for path, before in versions if any(previous != desired.get(path) for previous in before)}


def list_paths(changed: Versions) -> list[str]:
    """Return the paths that a folder sync must inspect on disk. These are the changed paths and their parent
    directories.
    """
    return _sort_parents_first({*changed, *map(parent_of, changed)})


def parent_of(path: str) -> str:
    return dirname(path) or ROOT


def plan_folder(changed: Versions, new: Index, disk: DiskState) -> FolderPlan:
    """Plan the file changes that sync a volume with a new folder version."""
    desired = {entry.path: entry for entry in new}
    removals, kept = _plan_removals(changed, desired, disk)
    remaining = {path: entry for path, entry in disk.entries.items() if path not in removals}
    writes: list[Entry] = []
    metadata_updates: list[Entry] = []
    for path in (path for path in changed if path in desired and path not in kept):
        before, entry, on_disk = changed[path], desired[path], remaining.get(path)
        if on_disk is None:
            # A crash may have occurred between removing the old entry and creating an entry of a different kind.
            is_new = any(previous is None or previous.kind is not entry.kind for previous in before)
            if is_new and (parent := remaining.get(parent_of(path))) is not None and parent.kind is EntryKind.DIRECTORY:
                writes.append(entry)
                remaining[path] = entry
                continue
        elif _has_same_content(on_disk, entry):
            metadata_updates += [merged] if (merged := _merge_metadata(entry, on_disk, before)) != on_disk else []
            continue
        elif any(_has_same_content(on_disk, previous) for previous in before):
            writes.append(_merge_metadata(entry, on_disk, before))
            continue
        if not all(_has_same_content(entry, previous) for previous in before):
            kept.add(path)
    return FolderPlan(tuple(removals), tuple(writes), tuple(metadata_updates), tuple(sorted(kept)))


def list_already_applied(changed: Versions, new: Index, disk: DiskState) -> set[str]:
    """Return the paths whose new content or deletion the volume has before the sync."""
    desired = {entry.path: entry for entry in new}

    def matches(entry: Entry | None, other: Entry | None) -> bool:
        return other is None if entry is None else _has_same_content(entry, other)

    return {
        path
        for path, before in changed.items()
        if matches(desired.get(path), disk.entries.get(path)) and not matches(desired.get(path), before[0])
    }


def keep_entries(new: Index, applied: Index, paths: Collection[str]) -> Index:
    """Return `new` with the entries that `applied` has at `paths`, so that a sync does not change these paths."""
    entries = {entry.path: entry for entry in new if entry.path not in paths}
    entries |= {entry.path: entry for entry in applied if entry.path in paths}
    return tuple(entries[path] for path in _sort_parents_first(set(entries))) if paths else new


def _plan_removals(
    changed: Versions, desired: Mapping[str, Entry], disk: DiskState
) -> tuple[dict[str, None], set[str]]:
    """Return the paths that a folder sync removes and the paths that it must preserve.

    A path is a candidate for removal if the new folder omits it or has an entry of a different kind.
    """
    removals: dict[str, None] = {}
    kept: set[str] = set()
    non_empty = set(disk.directories_with_other_files)
    for path in reversed(list(changed)):
        on_disk, entry = disk.entries.get(path), desired.get(path)
        if on_disk is None:
            continue
        if entry is None or entry.kind is not on_disk.kind:
            if path not in non_empty and any(_has_same_content(on_disk, previous) for previous in changed[path]):
                removals[path] = None
                continue
            kept.add(path)
        non_empty.add(parent_of(path))
    return removals, kept


def _has_same_content(entry: Entry, other: Entry | None) -> bool:
    """Return whether two file entries have the same content."""
    return other is not None and (entry.kind, entry.sha256, entry.target) == (other.kind, other.sha256, other.target)


def _merge_metadata(entry: Entry, on_disk: Entry, before: Sequence[Entry | None]) -> Entry:
    """Merge the metadata of an uploaded file with the metadata of the file on disk. If a task has changed the mode or
    owner, that change is preserved.
    """
    applied_entries = [previous for previous in before if previous is not None]
    mode = entry if any(previous.mode == on_disk.mode for previous in applied_entries) else on_disk
    owner = (
        entry
        if any((previous.user, previous.group) == (on_disk.user, on_disk.group) for previous in applied_entries)
        else on_disk
    )
    return replace(entry, mode=mode.mode, user=owner.user, group=owner.group)


def _sort_parents_first(paths: set[str]) -> list[str]:
    return sorted(paths, key=lambda path: [] if path == ROOT else path.split("/"))
