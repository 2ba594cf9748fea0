"""Plan the changes that give a local folder the contents of its volume.

The folder becomes an exact copy, except for local edits that the cluster has not received. A file is a local edit if it
differs from the folder version that the volume has applied, while the volume's file does not. Mixing two versions would
corrupt a database, so nothing counts as an edit in a directory that has a database, or a file that both sides have
changed. A Git repository is likewise taken from one side as a whole.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from posixpath import basename

from cloudless.core.volumes.database_detection import SERVER_MARKERS
from cloudless.core.volumes.folder_safeguards import SQLITE_SIDE_FILE_SUFFIXES, list_ancestors
from cloudless.core.volumes.folder_sync import ROOT, parent_of

DIRECTORY = "directory"
_REPOSITORY = ".git"


@dataclass(frozen=True, slots=True)
class FileState:
    """`content` is DIRECTORY, the SHA-256 digest of a file, or the result of `describe_link`."""

    content: str
    mode: int = 0
    user: int = 0
    group: int = 0
    modified_at_ms: int = 0
    size_bytes: int = 0


Listing = Mapping[str, FileState]


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderHistory:
    """What distinguishes local edits from outdated data.

    `pushed`: the content of each path in the folder version that is the base of the merge.
    `is_applied`: whether the volume is known to have applied that version.
    `pending`: the contents of the version that was pushed last, if the volume has not applied it.
    `imported_at_ms`: when the volume was created. A takeover also copies the files that cannot be pushed.
    `project`: the project directory, if it is in the folder. Even files from before the push can then be edits.
    `nested`: the paths inside the folder that have their own volumes.
    """

    pushed: Mapping[str, str]
    pushed_at_ms: int
    is_applied: bool = True
    pending: Mapping[str, str] = field(default_factory=dict)
    imported_at_ms: int = 0
    project: str = ""
    nested: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class FolderMerge:
    """`removals` are deleted with their contents before `writes` are copied. `edits` stay unchanged.

    `skipped` has the project's own repository if a service has changed it. `overwritten` has the replaced or
    deleted files whose local content the volume may never have had.
    """

    removals: tuple[str, ...]
    writes: frozenset[str]
    edits: tuple[str, ...]
    skipped: tuple[str, ...]
    overwritten: tuple[str, ...]


def describe_link(target: str) -> str:
    return f"link to {target}"


def plan_merge(local: Listing, cluster: Listing, history: FolderHistory) -> FolderMerge:
    history = _add_synced_files(history, cluster)
    repositories = {path for path in local if basename(path) == _REPOSITORY}
    own = {path for path in repositories if history.project and parent_of(path) in list_ancestors(history.project)}
    changed = repositories & _list_changed_in_cluster(local, cluster, history)
    edits = _find_edits(local, cluster, history, changed)
    edited = repositories.intersection(ancestor for path in sorted(edits) for ancestor in list_ancestors(path))
    excluded = own.union(edited, history.nested)
    untouched = {path for path in (*local, *cluster) if not excluded.isdisjoint(list_ancestors(path))}
    edits -= untouched
    needed = {ancestor for path in sorted(edits | excluded) for ancestor in list_ancestors(path)} & local.keys()
    obsolete = {path for path in local if _is_obsolete(local[path], cluster.get(path))} - untouched - needed - {ROOT}
    writes = {path for path, state in cluster.items() if _needs_write(local.get(path), state, path in needed)}
    removals = sorted(path for path in obsolete if parent_of(path) not in obsolete)
    writes -= untouched | edits
    affected = sorted(obsolete | writes)
    lost = (path for path in affected if _get_content(local, path) not in (None, _get_content(cluster, path)))
    return FolderMerge(
        removals=tuple(removals),
        writes=frozenset(writes),
        edits=tuple(sorted(edits)),
        skipped=tuple(sorted(own & changed)),
        overwritten=tuple(sorted(path for path in lost if _may_be_edited(path, local[path], history))),
    )


def _add_synced_files(history: FolderHistory, cluster: Listing) -> FolderHistory:
    """An unfinished sync has written some of the pending files, which must not count as a service's changes."""
    synced = {path: content for path, content in history.pending.items() if _get_content(cluster, path) == content}
    return replace(history, pushed={**history.pushed, **synced})


def _may_be_edited(path: str, state: FileState, history: FolderHistory) -> bool:
    """Return False only if the volume is known to have received the file's content, by a sync or a takeover."""
    if state.content == DIRECTORY:
        return False
    if not history.is_applied:
        return True
    if path in history.pushed or path in history.pending:
        return state.content != history.pushed.get(path)
    return state.modified_at_ms >= history.imported_at_ms


def _list_changed_in_cluster(local: Listing, cluster: Listing, history: FolderHistory) -> set[str]:
    """Return the files that a service has changed and that differ from the local ones, with their directories."""
    changed = (
        path
        for path in (*cluster, *history.pushed)
        if _get_content(cluster, path) not in (DIRECTORY, history.pushed.get(path), _get_content(local, path))
    )
    return {ancestor for path in changed for ancestor in list_ancestors(path)}


def _get_content(listing: Listing, path: str) -> str | None:
    return listing[path].content if path in listing else None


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


def _find_edits(local: Listing, cluster: Listing, history: FolderHistory, changed_repositories: set[str]) -> set[str]:
    edits, data_directories = set(), set(changed_repositories)
    for path, state in local.items():
        pushed, stored = history.pushed.get(path), _get_content(cluster, path)
        sent_at_ms = history.pushed_at_ms if pushed else max(history.pushed_at_ms, history.imported_at_ms)
        is_pending = state.content == history.pending.get(path)
        is_recent = bool(history.project) or is_pending or state.modified_at_ms >= sent_at_ms
        if state.content in (DIRECTORY, pushed, stored) or not is_recent:
            continue
        if stored != pushed:
            data_directories.add(parent_of(path))
        # The cluster's files would be written through a symlink that has replaced their directory.
        elif stored != DIRECTORY and not _is_sqlite_part(path, local, cluster) and not _is_below_file(path, cluster):
            edits.add(path)
    if history.project:
        data_directories.difference_update(list_ancestors(history.project))
    data_directories.update(parent_of(path) for path in cluster if basename(path) in SERVER_MARKERS)
    return {path for path in edits if data_directories.isdisjoint(list_ancestors(path))}


def _is_sqlite_part(path: str, local: Listing, cluster: Listing) -> bool:
    """Return whether the path belongs to a database that the cluster has, and that has a log on either side."""
    main = next((path.removesuffix(suffix) for suffix in SQLITE_SIDE_FILE_SUFFIXES if path.endswith(suffix)), path)
    side_files = (main + suffix for suffix in SQLITE_SIDE_FILE_SUFFIXES)
    return main in cluster and any(side_file in local or side_file in cluster for side_file in side_files)


def _is_below_file(path: str, cluster: Listing) -> bool:
    return any(cluster[parent].content != DIRECTORY for parent in list_ancestors(parent_of(path)) if parent in cluster)
