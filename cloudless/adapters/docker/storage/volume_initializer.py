"""Initialize a new persistent volume with files from the container's image. The file modes and owners are preserved.

The files are downloaded as an archive from a container that is never started. They are extracted into a temporary
directory next to the volume, which is renamed once it is complete. A volume is therefore either complete or absent.

The directory of a claim already exists, and other tasks may have mounted it. As in Docker, an empty claim receives the
files of the first image that has files at the mount path. The files are moved into the claim, and after a crash the
next start moves the remaining files.
"""

from __future__ import annotations

import asyncio
import fcntl
import io
import os
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.response_stream import request_stream
from cloudless.adapters.docker.storage.helper_container import helper_container
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.ports import StartRequest

if TYPE_CHECKING:
    import tarfile

CHUNK_BYTES = 65_536
EMPTY_MODE = 0o755
"""The mode of a volume whose path does not exist in the image. Root owns such a volume, as in Docker."""
STAGING_DIRECTORY = "from-image"
"""The directory next to a claim that holds the image files that have not been moved into the claim yet."""

ArchiveHandler = Callable[[Iterable[bytes]], None]


class EmptyClaims:
    """Remembers the claims that an image has left empty, so that the next start needs no helper container.

    An entry is valid while the claim's directory has the same inode, owner and mode. The methods block.
    """

    def __init__(self) -> None:
        self._signatures: dict[tuple[Path, str], tuple[object, ...]] = {}

    def record(self, request: StartRequest, mount_paths: Collection[str]) -> None:
        if not (request.spec.image_digest or "@" in request.spec.image):  # A tag can move to another image.
            return
        for volume in request.spec.volumes:
            if volume.claim and volume.mount_path in mount_paths:
                path = request.volumes[volume.name]
                with suppress(OSError):
                    if _is_empty(path):
                        self._signatures[path, volume.mount_path] = _read_signature(request, path)

    def contains(self, request: StartRequest, path: Path, mount_path: str) -> bool:
        return self._signatures.get((path, mount_path)) == _read_signature(request, path)


def _read_signature(request: StartRequest, path: Path) -> tuple[object, ...]:
    status = path.stat()
    return request.spec.image, status.st_dev, status.st_ino, status.st_uid, status.st_gid, status.st_mode


async def create_volumes(
    engine: Engine, request: StartRequest, agent_id: str, empty_claims: EmptyClaims | None = None
) -> None:
    """Create any missing persistent volumes for a task. Raises ExecutorError or OSError.

    Tasks that share a volume may do this concurrently. The first task to finish wins.
    """
    empty_claims = empty_claims or EmptyClaims()
    missing = await asyncio.to_thread(_find_missing, request, empty_claims) if request.volumes else []
    if not missing:
        return
    async with helper_container(engine, request, agent_id) as name:
        for mount_path, handle_archive in missing:
            await _copy(engine, name, mount_path, handle_archive)
    await asyncio.to_thread(empty_claims.record, request, [mount_path for mount_path, _ in missing])


def _find_missing(request: StartRequest, empty_claims: EmptyClaims) -> list[tuple[str, ArchiveHandler]]:
    """Find the volumes that must be initialized with files from the image. Return the mount path and an archive handler
    for each volume.

    Missing volumes that need no files are created immediately.
    """
    missing: list[tuple[str, ArchiveHandler]] = []
    for volume in (volume for volume in request.spec.volumes if volume.name in request.volumes):
        path, copies = request.volumes[volume.name], not (volume.no_copy or volume.folder or volume.sub_path)
        if volume.claim:
            with _lock_directory(path.parent):
                _move_staged_files(path)
            if copies and _is_empty(path) and not empty_claims.contains(request, path, volume.mount_path):
                missing.append((volume.mount_path, partial(populate_claim, path)))
        elif not path.is_dir():
            if copies:
                missing.append((volume.mount_path, partial(create_from_archive, path)))
            else:
                create_from_archive(path, ())
    return missing


async def _copy(engine: Engine, container: str, mount_path: str, handle_archive: ArchiveHandler) -> None:
    def send(client: Any) -> Any:
        path, silence_s = f"/containers/{container}/archive", engine.limits.pull_silence_s
        return request_stream(client, "GET", path, params={"path": f"{mount_path}/."}, idle_timeout_s=silence_s)

    def write(response: Any) -> Iterator[None]:
        handle_archive(response.iter_content(CHUNK_BYTES))
        yield None

    try:
        async with engine.stream(send, write) as written:
            async for _ in written:
                pass
    except EngineApiError as refused:
        if refused.status != 404:
            raise
        await asyncio.to_thread(handle_archive, ())


def create_from_archive(volume: Path, archive: Iterable[bytes]) -> None:
    """Create the directory `volume` from a tar archive.

    The first archive member must be the directory itself. An empty archive results in an empty directory.
    """
    volume = volume.resolve()  # a protected volume is a symlink into the pool
    with _extract_to_temp_dir(volume, archive) as staging, _lock_directory(volume.parent):
        if not volume.is_dir():  # do not replace an empty volume that a task may have mounted
            staging.rename(volume)


def populate_claim(volume: Path, archive: Iterable[bytes]) -> None:
    """Populate an empty volume directory from a tar archive. If the directory `volume` is not empty, leave it
    unchanged.
    """
    with _extract_to_temp_dir(volume, archive) as staging:
        status = staging.stat()
        if _is_empty(staging) and (status.st_uid, status.st_mode & 0o7777) == (os.geteuid(), EMPTY_MODE):
            return  # there is nothing to copy, so keep the owner that another image has set
        sync_filesystem(staging)
        with _lock_directory(volume.parent):
            _move_staged_files(volume)
            if _is_empty(volume):
                staging.rename(volume.with_name(STAGING_DIRECTORY))
                _move_staged_files(volume)


def _move_staged_files(volume: Path) -> None:
    staging = volume.with_name(STAGING_DIRECTORY)
    if not staging.is_dir():
        return
    status = staging.stat()
    if os.geteuid() == 0:
        os.chown(volume, status.st_uid, status.st_gid)
    volume.chmod(status.st_mode)
    for name in os.listdir(staging):
        if not os.path.lexists(volume / name):
            (staging / name).rename(volume / name)
    shutil.rmtree(staging)


def _is_empty(directory: Path) -> bool:
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is None
    except PermissionError:  # a container has taken ownership of the directory, and this agent is not root
        return False


@contextmanager
def _extract_to_temp_dir(volume: Path, archive: Iterable[bytes]) -> Iterator[Path]:
    """Extract the archive into a temporary directory next to the volume, and yield that directory."""
    import tarfile

    staging = Path(tempfile.mkdtemp(prefix=f".{volume.name}.", dir=volume.parent))
    try:
        staging.chmod(EMPTY_MODE)
        chunks = iter(archive)
        if first := next(chunks, b""):
            with tarfile.open(fileobj=_Stream(first, chunks), mode="r|") as files:
                _extract(files, staging)
        yield staging
    finally:
        shutil.rmtree(staging, ignore_errors=True)


@contextmanager
def _lock_directory(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on a directory during the `with` block. The lock protects renames. The directory is synced
    to disk afterwards.
    """
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield
        os.fsync(handle)
    finally:
        os.close(handle)


def _extract(files: tarfile.TarFile, destination: Path) -> None:
    """Extract an archive into `destination`.

    Links are created last, so that nothing is written through a link. Device files are skipped.
    """
    links: list[tuple[tarfile.TarInfo, Path]] = []
    directories: list[tuple[tarfile.TarInfo, Path]] = []
    top: PurePosixPath | None = None
    for member in files:
        path = PurePosixPath(member.name)
        top = path if top is None else top
        inner = path.relative_to(top) if path.is_relative_to(top) else path
        if inner.is_absolute() or ".." in inner.parts:
            continue
        target = destination / inner
        if member.isdir():
            target.mkdir(mode=0o700, parents=True, exist_ok=True)
            directories.append((member, target))
        elif member.isfile():
            content = files.extractfile(member)
            assert content is not None, "a file has content"
            with target.open("xb") as file:
                shutil.copyfileobj(content, file)
            _apply_metadata(member, target)
        elif member.issym() or member.islnk():
            links.append((member, target))
    for member, target in links:
        if member.issym():
            target.symlink_to(member.linkname)
            _apply_metadata(member, target)
        else:
            linked = PurePosixPath(member.linkname)
            inner = linked.relative_to(top) if top is not None and linked.is_relative_to(top) else linked
            if not inner.is_absolute() and ".." not in inner.parts and (destination / inner).is_file():
                os.link(destination / inner, target, follow_symlinks=False)
    for member, target in reversed(directories):
        _apply_metadata(member, target)


def _apply_metadata(member: tarfile.TarInfo, target: Path) -> None:
    if os.geteuid() == 0:
        os.chown(target, member.uid, member.gid, follow_symlinks=False)
    if not member.issym():
        target.chmod(member.mode)
        os.utime(target, (member.mtime, member.mtime))


class _Stream(io.RawIOBase):
    """A file-like wrapper around the chunks of a response."""

    def __init__(self, first: bytes, rest: Iterator[bytes]) -> None:
        self._buffer = first
        self._rest = rest

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1) -> bytes:
        while size < 0 or len(self._buffer) < size:
            chunk = next(self._rest, b"")
            if not chunk:
                break
            self._buffer += chunk
        size = len(self._buffer) if size < 0 else size
        data, self._buffer = self._buffer[:size], self._buffer[size:]
        return data
