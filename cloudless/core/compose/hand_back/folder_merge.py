"""Plan the changes that give a local folder the contents of its volume.

The folder becomes an exact copy, except for local edits that the cluster has not received. A file is a local edit if it
differs from the pushed version while the volume's file does not. Mixing two versions would corrupt a database, so
nothing counts as an edit in a directory that has a database, or a file that both sides have changed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from posixpath import basename

from cloudless.core.volumes.database_detection import SERVER_MARKERS
from cloudless.core.volumes.folder_safeguards import SQLITE_SIDE_FILE_SUFFIXES, list_ancestors
from cloudless.core.volumes.folder_sync import ROOT, parent_of

DIRECTORY = "directory"


@dataclass(frozen=True, slots=True)
class FileState:
    """`content` is DIRECTORY, the SHA-256 digest of a file, or the result of `describe_link`."""

    content: str
    mode: int = 0
    user: int = 0
    group: int = 0
    modified_at_ms: int = 0


Listing = Mapping[str, FileState]


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderHistory:
    """What distinguishes local edits from outdated data.

    `pushed`: the content of each path in the folder version that was pushed last.
    `has_project`: the folder contains the project directory, so even files from before the push can be edits.
    `nested`: the paths inside the folder that have their own volumes.
    """

    pushed: Mapping[str, str]
    pushed_at_ms: int
    has_project: bool = False
    nested: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class FolderMerge:
    """`removals` are deleted with their contents before `writes` are copied. `edits` stay unchanged."""

    removals: tuple[str, ...]
    writes: frozenset[str]
    edits: tuple[str, ...]


def describe_link(target: str) -> str:
    return f"link to {target}"


def plan_merge(local: Listing, cluster: Listing, history: FolderHistory) -> FolderMerge:
    excluded = {*history.nested, *(path for path in local if basename(path) == ".git")}
    untouched = {path for path in (*local, *cluster) if not excluded.isdisjoint(list_ancestors(path))}
    edits = _find_edits(local, cluster, history) - untouched
    needed = {ancestor for path in (*edits, *excluded) for ancestor in list_ancestors(path)} & local.keys()
    obsolete = {path for path in local if _is_obsolete(local[path], cluster.get(path))} - untouched - needed - {ROOT}
    writes = {path for path, state in cluster.items() if _needs_write(local.get(path), state, path in needed)}
    removals = sorted(path for path in obsolete if parent_of(path) not in obsolete)
    return FolderMerge(tuple(removals), frozenset(writes - untouched - edits), tuple(sorted(edits)))


def _is_obsolete(local: FileState, cluster: FileState | None) -> bool:
    return cluster is None or (local.content == DIRECTORY) != (cluster.content == DIRECTORY)


def _needs_write(local: FileState | None, cluster: FileState, is_needed: bool) -> bool:
    """A directory is always written, which restores its owner and mode after a removal."""
    if local is None or cluster.content == DIRECTORY:
        return True
    if is_needed:
        return False
    attributes = {(state.content, state.mode, state.user, state.group) for state in (local, cluster)}
    return len(attributes) > 1


def _find_edits(local: Listing, cluster: Listing, history: FolderHistory) -> set[str]:
    edits, data_directories = set(), set()
    for path, state in local.items():
        pushed, stored = history.pushed.get(path), cluster[path].content if path in cluster else None
        is_recent = history.has_project or state.modified_at_ms >= history.pushed_at_ms
        if state.content in (DIRECTORY, pushed, stored) or not is_recent:
            continue
        if stored != pushed:
            data_directories.add(parent_of(path))
        elif not _is_side_file(path, cluster) and not _is_below_file(path, cluster):
            edits.add(path)
    if history.has_project:
        data_directories.discard(ROOT)
    data_directories.update(parent_of(path) for path in cluster if basename(path) in SERVER_MARKERS)
    return {path for path in edits if data_directories.isdisjoint(list_ancestors(path))}


def _is_side_file(path: str, cluster: Listing) -> bool:
    return any(path.endswith(suffix) and path.removesuffix(suffix) in cluster for suffix in SQLITE_SIDE_FILE_SUFFIXES)


def _is_below_file(path: str, cluster: Listing) -> bool:
    return any(cluster[parent].content != DIRECTORY for parent in list_ancestors(parent_of(path)) if parent in cluster)
