"""Read a stopped container's changed files directly from the upper directory of its overlay file system.

Docker is much slower at this. With the containerd image store, it compares the container with the whole image, and it
starts a process for each path that it reads. It also does not report that store's directories, so they are taken from
the container's mount table while it runs.
"""

from __future__ import annotations

import os
import posixpath
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cloudless.adapters.docker.container_state import Container
from cloudless.adapters.host.mounts import parse_mounts

if TYPE_CHECKING:
    from tarfile import TarInfo

CHUNK_BYTES = 1 << 20
_PROC = Path("/proc")
_KERNEL_DEFAULTS = Path("/sys/module/overlay/parameters")
_INDIRECT_FEATURES = ("metacopy", "redirect_dir")
"""With these features, the content of a changed path can remain in the image."""
_CAPABILITIES = "security.capability"
"""The only extended attribute that Docker copies."""


@dataclass(frozen=True, slots=True)
class OverlayLayer:
    """The directories of a container's root file system. The symlinks in `mount_points` are resolved."""

    upper_dir: str
    lower_dirs: Sequence[str]
    mount_points: Collection[str] = ()

    def is_image_directory(self, path: str) -> bool:
        """Return whether a directory is known to have the owner and the mode that it has in the image."""
        with suppress(OSError, StopIteration):
            originals = (layer + path for layer in self.lower_dirs if os.path.lexists(layer + path))
            old, new = os.lstat(next(originals)), os.lstat(self.upper_dir + path)
            is_same = (old.st_mode, old.st_uid, old.st_gid) == (new.st_mode, new.st_uid, new.st_gid)
            return is_same and stat.S_ISDIR(new.st_mode)
        return False


@dataclass(frozen=True, slots=True)
class ChangedFiles:
    """`paths` are container paths, and each directory comes before its content."""

    upper_dir: str
    paths: Sequence[str]
    size_bytes: int


class OverlayLayers:
    """Remembers the layer of each task's latest container that this process has seen running."""

    def __init__(self) -> None:
        self._layers: dict[str, tuple[str, OverlayLayer]] = {}

    def record(self, container: Container) -> None:
        task_id, pid = container.instance.task_id, container.instance.pid
        if pid and self.find(task_id, container.id) is None and (layer := find_layer(pid, container.id)):
            self._layers[task_id] = container.id, layer

    def find(self, task_id: str, container_id: str) -> OverlayLayer | None:
        recorded_id, layer = self._layers.get(task_id, ("", None))
        return layer if recorded_id == container_id else None

    def forget(self, task_id: str) -> None:
        self._layers.pop(task_id, None)


def find_layer(pid: int, container_id: str) -> OverlayLayer | None:
    """Return the layer of a running container, or None if only Docker can read it. This call uses no disk."""
    process = _PROC / str(pid)
    with suppress(OSError):
        mount_table = (process / "mountinfo").read_text(encoding="latin-1")
        # An agent in a container sees other processes under these PIDs.
        is_container = container_id in (process / "cgroup").read_text(encoding="latin-1")
        # In another user namespace, the owners of files are shifted, and the program could have forged its mounts.
        has_same_users = (process / "ns/user").readlink() == (_PROC / "self/ns/user").readlink()
        is_indirect = any((_KERNEL_DEFAULTS / name).read_bytes().startswith(b"Y") for name in _INDIRECT_FEATURES)
        if is_container and has_same_users and not is_indirect:
            return parse_layer(mount_table)
    return None


def parse_layer(mount_table: str) -> OverlayLayer | None:
    """Parse a container's `mountinfo`. Return None unless its root is an overlay whose upper directory is complete."""
    mounts = parse_mounts(mount_table)
    root = mounts.get("/")
    # Docker mounts /etc/hostname into every container. The process of a sandbox runtime, such as Kata, lacks it.
    if root is None or root.kind != "overlay" or "/etc/hostname" not in mounts:
        return None
    rows = (line.split(" ") for line in mount_table.splitlines())
    option_lists = [fields[-1] for fields in rows if fields[2:5] == [root.device, "/", "/"]]
    if not option_lists:
        return None
    options = dict(option.partition("=")[::2] for option in option_lists[-1].split(","))
    upper_dir = options.get("upperdir", "")
    if not upper_dir.startswith("/") or any(options.get(name) == "on" for name in _INDIRECT_FEATURES):
        return None
    lower_dirs = options.get("lowerdir", "").split(":")
    # A privileged container can bind a part of its root, and still writes to the upper directory there.
    mount_points = {path for path, mount in mounts.items() if mount.device != root.device}
    return OverlayLayer(upper_dir, lower_dirs if all(map(posixpath.isabs, lower_dirs)) else (), mount_points)


def list_changed_files(layer: OverlayLayer, excluded: Collection[str]) -> ChangedFiles | None:
    """List what a container has written outside its mounts and `excluded`. Return None if the layer is unreadable.

    The list is empty if the layer has only the image's directories around mount points. This call blocks.
    """
    paths: list[str] = []
    sizes_bytes: dict[int, int] = {}
    try:
        for path, status in _walk(layer.upper_dir, {*layer.mount_points, *excluded}):
            paths.append(path)
            if stat.S_ISREG(status.st_mode):
                sizes_bytes[status.st_ino] = status.st_size
    except OSError:
        return None
    is_unchanged = all(map(layer.is_image_directory, paths))
    return ChangedFiles(layer.upper_dir, () if is_unchanged else paths, sum(sizes_bytes.values()))


def _walk(upper_dir: str, excluded: Collection[str]) -> Iterator[tuple[str, os.stat_result]]:
    pending = [""]
    while pending:
        parent = pending.pop()
        for name in sorted(os.listdir(upper_dir + parent)):
            if (path := f"{parent}/{name}") in excluded:
                continue
            status = os.lstat(upper_dir + path)
            is_deleted = stat.S_ISCHR(status.st_mode) and status.st_rdev == 0
            if not is_deleted and not stat.S_ISSOCK(status.st_mode):
                yield path, status
            if stat.S_ISDIR(status.st_mode):
                pending.append(path)


def read_archive(files: ChangedFiles) -> Iterator[bytes]:
    """Stream the files as a tar archive. Raises tarfile.ReadError. This call blocks."""
    import tarfile

    first_links: dict[int, str] = {}
    try:
        for path in files.paths:
            member = _describe(files.upper_dir, path, first_links)
            yield member.tobuf(tarfile.PAX_FORMAT)
            if member.size:
                yield from _read_content(files.upper_dir + path)
                if padding := -member.size % tarfile.BLOCKSIZE:
                    yield bytes(padding)
    except OSError as error:  # Even as a cause, this error would count as a broken connection to Docker.
        raise tarfile.ReadError(str(error)) from None
    yield bytes(2 * tarfile.BLOCKSIZE)


def _read_content(source: str) -> Iterator[bytes]:
    with open(os.open(source, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk


def _describe(upper_dir: str, path: str, first_links: dict[int, str]) -> TarInfo:
    """`first_links` collects the first name of each file that has hard links."""
    import tarfile

    source, member = upper_dir + path, tarfile.TarInfo(path.lstrip("/"))
    status = os.lstat(source)
    member.mode, member.mtime = stat.S_IMODE(status.st_mode), status.st_mtime
    member.uid, member.gid = status.st_uid, status.st_gid
    member.type = {
        stat.S_IFREG: tarfile.REGTYPE,
        stat.S_IFDIR: tarfile.DIRTYPE,
        stat.S_IFLNK: tarfile.SYMTYPE,
        stat.S_IFIFO: tarfile.FIFOTYPE,
        stat.S_IFCHR: tarfile.CHRTYPE,
        stat.S_IFBLK: tarfile.BLKTYPE,
    }[stat.S_IFMT(status.st_mode)]
    if member.issym():
        member.linkname = os.readlink(source)
    elif member.isdev():
        member.devmajor, member.devminor = os.major(status.st_rdev), os.minor(status.st_rdev)
    elif member.isreg() and status.st_ino in first_links:
        member.type, member.linkname = tarfile.LNKTYPE, first_links[status.st_ino]
    elif member.isreg():
        member.size = status.st_size
        if status.st_nlink > 1:
            first_links[status.st_ino] = member.name
    with suppress(OSError):  # Docker applies the attributes of each hard link.
        capabilities = os.getxattr(source, _CAPABILITIES, follow_symlinks=False)
        member.pax_headers = {f"SCHILY.xattr.{_CAPABILITIES}": capabilities.decode(errors="surrogateescape")}
    return member
