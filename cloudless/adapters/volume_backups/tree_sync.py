"""Update a private copy of a volume, so that it equals the volume.

A live pass runs while tasks write, and skips the files that vanish. The final pass must see an unchanging tree, and
corrects everything that the live passes got wrong. Sockets are not copied.

With a `TimestampTrust`, each pass records the fingerprints of the entries whose ctime is reliable. The next pass skips
an entry if the same path still has that fingerprint, which costs one `lstat`.

::

    <staging>/volume/          the copy
    <staging>/links/<inode>    the files with several hard links
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cloudless.adapters.volume_backups.file_sync import ContentSync, sync_metadata
from cloudless.adapters.volume_backups.source_tree import DEPTH_MAX, SourceEntry, list_names, open_entry
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.timestamp_trust import TimestampTrust, build_fingerprint
from cloudless.errors import BackupError

COPY_NAME = "volume"
ENTRY_BYTES = 16 << 10
"""Each new entry counts as a write of this size, so that empty files also trigger a check of the free space."""
_RACE_ERRNOS = frozenset({errno.ENOENT, errno.ENODATA, errno.EWOULDBLOCK})


@dataclass(slots=True)
class _Directory:
    """The index of a copied directory. It lists every name in the copy. A fingerprint of None matches nothing."""

    fingerprint: int | None = None
    entries: dict[str, _Record] = field(default_factory=dict)


_Record = _Directory | int | None


class TreeSync:
    """Copies one volume. `file_count` and `size_bytes` describe the regular files of the last pass.

    `is_stable` means that the last two passes found the same fingerprints and contents. The copy then shows the volume
    as it was between them.
    """

    def __init__(
        self, staging: Path, space: StagingSpace, advance: Callable[[int], None], content: ContentSync
    ) -> None:
        self._staging = staging
        self._space = space
        self._advance = advance
        self._content = content
        self._links = staging / "links"
        self._synced_links: dict[str, int | None] = {}
        self._is_root = os.geteuid() == 0
        self._live = False
        self._trust: TimestampTrust | None = None
        self._index: _Record = None
        self._fingerprint_sum: int | None = None
        self.file_count = self.size_bytes = 0
        self.is_stable = False

    def reset_index(self, trust: TimestampTrust) -> None:
        """Compare everything in the next pass, and let the passes after it skip unchanged entries."""
        self._trust, self._index = trust if trust.is_supported else None, None

    def export_index(self) -> Any:
        """Return the index as a JSON value."""
        return _encode(self._index)

    def import_index(self, document: Any) -> None:
        """Continue with the index of an earlier process. The clock must not have been set since then."""
        self._index = _decode(document) if self._trust else None

    def run(self, source: Path, *, live: bool) -> None:
        """Run one pass. Raises BackupError or OSError."""
        self._live, self.file_count, self.size_bytes = live, 0, 0
        self._links.mkdir(exist_ok=True)
        self._synced_links.clear()
        if self._trust:
            self._trust.start_pass()
        earlier, self._index = self._index, None
        earlier_sum, self._fingerprint_sum = self._fingerprint_sum, 0
        change_count = self._content.change_count
        with open_entry(source) as top, _open(self._staging, os.O_DIRECTORY) as staging_fd:
            self._index = self._sync_entry(top, staging_fd, COPY_NAME, earlier)
        has_same_entries = earlier_sum is not None and earlier_sum == self._fingerprint_sum
        self.is_stable = has_same_entries and change_count == self._content.change_count
        for name in list_names(str(self._links)) if live else ():
            if os.lstat(f"{self._links}/{name}").st_nlink == 1:
                (self._links / name).unlink()

    def finish(self) -> None:
        """Remove the extra hard links, which would show in the link counts of the copy."""
        remove_tree(self._links)

    def _sync_entry(self, source: SourceEntry, parent_fd: int, name: str, earlier: _Record) -> _Record:
        self._advance(0)
        self._count(source.status, name)
        kind = stat.S_IFMT(source.status.st_mode)
        index = earlier if kind == stat.S_IFDIR and isinstance(earlier, _Directory) else None
        exists = (index is not None and self._is_root) or self._keep_or_remove(source, parent_fd, name)
        if not exists:
            self._space.record_write(ENTRY_BYTES)
        if kind == stat.S_IFDIR:
            if not exists:
                os.mkdir(name, 0o700, dir_fd=parent_fd)
            with _open(name, os.O_DIRECTORY | os.O_NOFOLLOW, parent_fd) as copy_fd:
                return self._sync_directory(source, copy_fd, index)
        if kind == stat.S_IFREG:
            return (self._sync_hard_link if source.status.st_nlink > 1 else self._sync_file)(source, parent_fd, name)
        if kind != stat.S_IFSOCK:
            _create_special_file(source, parent_fd, name)
        return self._find_fingerprint(source.status)

    def _count(self, status: os.stat_result, name: str) -> None:
        if self._fingerprint_sum is not None:
            self._fingerprint_sum += hash((name, build_fingerprint(status)))
        if stat.S_ISREG(status.st_mode):
            self.file_count += 1
            self.size_bytes += status.st_size

    def _find_fingerprint(self, status: os.stat_result) -> int | None:
        return build_fingerprint(status) if self._trust and self._trust.covers_metadata(status) else None

    def _keep_or_remove(self, source: SourceEntry, parent_fd: int, name: str) -> bool:
        """Return whether an earlier copy of the entry can be updated in place. Remove any other earlier copy."""
        existing = _find_status(name, parent_fd)
        if existing is None:
            return False
        both = (existing, source.status)
        if all(stat.S_ISDIR(s.st_mode) for s in both) or all(stat.S_ISREG(s.st_mode) and s.st_nlink == 1 for s in both):
            self._make_writable(name, parent_fd)
            return True
        _remove_entry(name, parent_fd)
        return False

    def _make_writable(self, name: str | Path, parent_fd: int | None = None) -> None:
        if not self._is_root:
            os.chmod(name, 0o700, dir_fd=parent_fd)

    def _sync_directory(self, source: SourceEntry, copy_fd: int, index: _Directory | None) -> _Directory | None:
        if self._trust is None:
            _remove_missing(source, copy_fd)
            for name in list_names(source.proc_path):
                self._sync_child(source, copy_fd, name, None)
            sync_metadata(source.proc_path, copy_fd, source.status)
            return None
        index = index or _Directory(entries=dict.fromkeys(list_names(copy_fd)))
        if is_modified := index.fingerprint != build_fingerprint(source.status):
            _update_names(index, list_names(source.proc_path), copy_fd)
            index.fingerprint = self._find_fingerprint(source.status)
        for name, earlier in index.entries.items():
            status = _find_status(name, source.fd) if isinstance(earlier, int) else None
            if status is not None and build_fingerprint(status) == earlier:
                self._count(status, name)
                self._advance(0)
            else:
                record = index.entries[name] = self._sync_child(source, copy_fd, name, earlier)
                is_modified |= record is None or record is not earlier  # a new entry changes the copy's mtime
        if is_modified or not self._is_root:
            sync_metadata(source.proc_path, copy_fd, source.status)
        return index

    def _sync_child(self, source: SourceEntry, copy_fd: int, name: str, earlier: _Record) -> _Record:
        try:
            with open_entry(name, source) as child:
                return self._sync_entry(child, copy_fd, name, earlier)
        except OSError as error:
            if self._live and error.errno in _RACE_ERRNOS:
                self._fingerprint_sum = None
                return None
            path = "/".join((*source.parts, name))
            raise BackupError(f"cannot copy {path[-300:]!r} in the volume: {error.strerror}") from error

    def _sync_file(self, source: SourceEntry, parent_fd: int | None, name: str) -> int | None:
        with (
            _open(source.proc_path, os.O_RDONLY | os.O_NONBLOCK) as source_fd,  # a task may hold a lease on the file
            _open(name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, parent_fd) as copy_fd,
        ):
            is_trusted = self._live and self._trust and self._trust.covers_content(source_fd, source.status)
            self._content.sync(source_fd, copy_fd, source.status, bool(is_trusted))
            sync_metadata(source_fd, copy_fd, source.status)
        return build_fingerprint(source.status) if is_trusted else None

    def _sync_hard_link(self, source: SourceEntry, parent_fd: int, name: str) -> int | None:
        """Copy a file once in each pass. All its names get the fingerprint that it had at that time."""
        inode = f"{source.status.st_dev}-{source.status.st_ino}"
        shared = f"{self._links}/{inode}"
        if inode not in self._synced_links:
            with suppress(FileNotFoundError):
                self._make_writable(shared)
            self._synced_links[inode] = self._sync_file(source, None, shared)
        os.link(shared, name, dst_dir_fd=parent_fd)
        return self._synced_links[inode]


def _encode(record: _Record) -> Any:
    if not isinstance(record, _Directory):
        return record
    return [record.fingerprint, {name: _encode(entry) for name, entry in record.entries.items()}]


def _decode(document: Any) -> _Record:
    if isinstance(document, list):
        return _Directory(document[0], {name: _decode(entry) for name, entry in document[1].items()})
    return None if document is None else int(document)


def _remove_missing(source: SourceEntry, copy_fd: int) -> None:
    for name in list_names(copy_fd):
        if _find_status(name, source.fd) is None:
            _remove_entry(name, copy_fd)


def _update_names(index: _Directory, names: Iterable[str], copy_fd: int) -> None:
    """Make the index list exactly `names`, and remove all other entries from the copy."""
    removed = index.entries
    index.entries = {name: removed.pop(name, None) for name in names}
    for name in removed:
        if _find_status(name, copy_fd) is not None:
            _remove_entry(name, copy_fd)


def remove_tree(path: Path) -> None:
    """Remove a private directory if it exists, even if it contains read-only or deeply nested directories."""
    while os.path.lexists(path):
        _remove_entry(str(path), None, path)


def _remove_entry(name: str, parent_fd: int | None, top: Path | None = None, depth: int = 0) -> None:
    """Unlike `shutil.rmtree`, this function does not load all names of a directory into memory.

    A check command can create a tree of any depth. Deep directories are moved to `top`, which then needs another call.
    """
    if not stat.S_ISDIR(os.lstat(name, dir_fd=parent_fd).st_mode):
        os.unlink(name, dir_fd=parent_fd)
        return
    os.chmod(name, 0o700, dir_fd=parent_fd)
    if top is not None and depth > DEPTH_MAX:
        os.rename(name, top / os.urandom(16).hex(), src_dir_fd=parent_fd)
        return
    with _open(name, os.O_DIRECTORY | os.O_NOFOLLOW, parent_fd) as directory_fd:
        for child in list_names(directory_fd):
            _remove_entry(child, directory_fd, top, depth + 1)
        if depth == 0 and any(list_names(directory_fd)):
            return
    os.rmdir(name, dir_fd=parent_fd)


def _create_special_file(source: SourceEntry, parent_fd: int, name: str) -> None:
    status = source.status
    if stat.S_ISLNK(status.st_mode):
        os.symlink(os.readlink("", dir_fd=source.fd), name, dir_fd=parent_fd)
        os.chown(name, status.st_uid, status.st_gid, dir_fd=parent_fd, follow_symlinks=False)
        os.utime(name, ns=(status.st_atime_ns, status.st_mtime_ns), dir_fd=parent_fd, follow_symlinks=False)
    else:
        os.mknod(name, status.st_mode, status.st_rdev, dir_fd=parent_fd)
        sync_metadata(source.proc_path, f"/proc/self/fd/{parent_fd}/{name}", status)


def _find_status(name: str, parent_fd: int) -> os.stat_result | None:
    try:
        return os.lstat(name, dir_fd=parent_fd)
    except FileNotFoundError:
        return None


@contextmanager
def _open(path: str | Path, flags: int, parent_fd: int | None = None) -> Iterator[int]:
    fd = os.open(path, flags, 0o600, dir_fd=parent_fd)
    try:
        yield fd
    finally:
        os.close(fd)
