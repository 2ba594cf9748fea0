"""Update a private copy of a volume, so that it equals the volume.

A live pass runs while tasks write, and skips the files that vanish. The final pass must see an unchanging tree, and
corrects everything that the live passes got wrong. Sockets are not copied.

::

    <staging>/volume/          the copy
    <staging>/links/<inode>    the files with several hard links that this pass has copied
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cloudless.adapters.volume_backups.file_sync import ContentSync, sync_metadata
from cloudless.adapters.volume_backups.source_tree import DEPTH_MAX, SourceEntry, list_names, open_entry
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.errors import BackupError

COPY_NAME = "volume"
ENTRY_BYTES = 16 << 10
"""Each new entry counts as a write of this size, so that empty files also trigger a check of the free space."""
_RACE_ERRNOS = frozenset({errno.ENOENT, errno.ENODATA, errno.EWOULDBLOCK})


class TreeSync:
    """Copies one volume. `file_count` and `size_bytes` describe the regular files of the last pass."""

    def __init__(self, staging: Path, space: StagingSpace, advance: Callable[[int], None], *, reflinks: bool) -> None:
        self._staging = staging
        self._space = space
        self._advance = advance
        self._content = ContentSync(space, advance, reflinks=reflinks)
        self._links, self._earlier_links = staging / "links", staging / "earlier-links"
        self._is_root = os.geteuid() == 0
        self._live = False
        self.file_count = self.size_bytes = 0

    def run(self, source: Path, *, live: bool) -> None:
        """Run one pass. Raises BackupError or OSError."""
        self._live, self.file_count, self.size_bytes = live, 0, 0
        remove_tree(self._links)  # left by an interrupted pass
        self._links.mkdir()
        with open_entry(source) as top, _open(self._staging, os.O_DIRECTORY) as staging_fd:
            self._sync_entry(top, staging_fd, COPY_NAME)
        remove_tree(self._earlier_links)
        self._links.rename(self._earlier_links)

    def finish(self) -> None:
        """Remove the extra hard links, which would show in the link counts of the copy."""
        remove_tree(self._earlier_links)

    def _sync_entry(self, source: SourceEntry, parent_fd: int, name: str) -> None:
        self._advance(0)
        kind = stat.S_IFMT(source.status.st_mode)
        exists = self._keep_or_remove(source, parent_fd, name)
        if not exists:
            self._space.record_write(ENTRY_BYTES)
        if kind == stat.S_IFDIR:
            if not exists:
                os.mkdir(name, 0o700, dir_fd=parent_fd)
            with _open(name, os.O_DIRECTORY | os.O_NOFOLLOW, parent_fd) as copy_fd:
                self._sync_directory(source, copy_fd)
        elif kind == stat.S_IFREG:
            self.file_count += 1
            self.size_bytes += source.status.st_size
            (self._sync_hard_link if source.status.st_nlink > 1 else self._sync_file)(source, parent_fd, name)
        elif kind != stat.S_IFSOCK:
            _create_special_file(source, parent_fd, name)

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

    def _sync_directory(self, source: SourceEntry, copy_fd: int) -> None:
        for name in list_names(copy_fd):
            if _find_status(name, source.fd) is None:
                _remove_entry(name, copy_fd)
        for name in list_names(source.proc_path):
            try:
                with open_entry(name, source) as child:
                    self._sync_entry(child, copy_fd, name)
            except OSError as error:
                if not (self._live and error.errno in _RACE_ERRNOS):
                    path = "/".join((*source.parts, name))
                    raise BackupError(f"cannot copy {path[-300:]!r} in the volume: {error.strerror}") from error
        sync_metadata(source.proc_path, copy_fd, source.status)

    def _sync_file(self, source: SourceEntry, parent_fd: int | None, name: str) -> None:
        with (
            _open(source.proc_path, os.O_RDONLY | os.O_NONBLOCK) as source_fd,  # a task may hold a lease on the file
            _open(name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, parent_fd) as copy_fd,
        ):
            self._content.sync(source_fd, copy_fd, source.status)
            sync_metadata(source_fd, copy_fd, source.status)

    def _sync_hard_link(self, source: SourceEntry, parent_fd: int, name: str) -> None:
        shared = self._links / f"{source.status.st_dev}-{source.status.st_ino}"
        if not shared.exists():
            with suppress(FileNotFoundError):
                (self._earlier_links / shared.name).rename(shared)
                self._make_writable(shared)
            self._sync_file(source, None, str(shared))
        os.link(shared, name, dst_dir_fd=parent_fd)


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
