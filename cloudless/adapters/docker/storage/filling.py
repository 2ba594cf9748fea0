"""Make a container's persistent volume: with the files, modes and owners that the image has at its path.

The engine is asked for them as an archive of a container that is never started. They go into a directory beside the
volume's, which gets its name when all are there: a volume is whole or not there at all.

A claim is there before, and others may have it mounted. As in Docker it takes the files of whichever image has some
while it is empty: they are moved in, and after a crash the next start moves the rest.
"""

from __future__ import annotations

import asyncio
import fcntl
import io
import os
import shutil
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.faults import Refused
from cloudless.adapters.docker.storage.helper_container import helper_container
from cloudless.adapters.docker.stream import ask_stream
from cloudless.adapters.host.durable import sync_filesystem
from cloudless.ports import StartRequest

CHUNK_BYTES = 65_536
EMPTY_MODE = 0o755
"""Of a volume whose path the image does not have; it is root's, as Docker's own are."""
COMING = "from-image"
"""Beside a claim: all the files of an image, as far as they have not been moved in."""

Take = Callable[[Iterable[bytes]], None]


async def make_volumes(engine: Engine, request: StartRequest, agent_id: str) -> None:
    """Make the persistent volumes of a task that are not there yet. Raises ExecutorError, OSError.

    Tasks that share one may do so at the same time: the first that is done counts.
    """
    missing = await asyncio.to_thread(_find_missing, request) if request.volumes else []
    if not missing:
        return
    async with helper_container(engine, request, agent_id) as name:
        for mount_path, take in missing:
            await _copy(engine, name, mount_path, take)


def _find_missing(request: StartRequest) -> list[tuple[str, Take]]:
    """Return the paths of the image that volumes want, each with what takes its archive; make those that want none."""
    missing: list[tuple[str, Take]] = []
    for volume in (volume for volume in request.spec.volumes if volume.name in request.volumes):
        path, copies = request.volumes[volume.name], not (volume.no_copy or volume.folder or volume.sub_path)
        if volume.claim:
            with _locked(path.parent):
                _move_in(path)
            if copies and _is_empty(path):
                missing.append((volume.mount_path, partial(fill_claim, path)))
        elif not path.is_dir():
            if copies:
                missing.append((volume.mount_path, partial(fill, path)))
            else:
                fill(path, ())
    return missing


async def _copy(engine: Engine, container: str, mount_path: str, take: Take) -> None:
    def ask(client: Any) -> Any:
        path, silence_s = f"/containers/{container}/archive", engine.limits.pull_silence_s
        return ask_stream(client, "GET", path, params={"path": f"{mount_path}/."}, silence_s=silence_s)

    def write(response: Any) -> Iterator[None]:
        take(response.iter_content(CHUNK_BYTES))
        yield None

    try:
        async with engine.stream(ask, write) as written:
            async for _ in written:
                pass
    except Refused as refused:
        if refused.status != 404:
            raise
        await asyncio.to_thread(take, ())


def fill(volume: Path, archive: Iterable[bytes]) -> None:
    """Make the directory `volume` of an archive whose first entry is the directory itself; none: an empty one."""
    with _unpacked(volume, archive) as place, _locked(volume.parent):
        if not volume.is_dir():  # an empty one that a task has mounted must not go
            place.rename(volume)


def fill_claim(volume: Path, archive: Iterable[bytes]) -> None:
    """Put such an archive into the directory `volume`, if that is empty."""
    with _unpacked(volume, archive) as place:
        found = place.stat()
        if _is_empty(place) and (found.st_uid, found.st_mode & 0o7777) == (os.geteuid(), EMPTY_MODE):
            return  # nothing to bring, and the owner that another image has given it stays
        sync_filesystem(place)
        with _locked(volume.parent):
            _move_in(volume)
            if _is_empty(volume):
                place.rename(volume.with_name(COMING))
                _move_in(volume)


def _move_in(volume: Path) -> None:
    coming = volume.with_name(COMING)
    if not coming.is_dir():
        return
    found = coming.stat()
    if os.geteuid() == 0:
        os.chown(volume, found.st_uid, found.st_gid)
    volume.chmod(found.st_mode)
    for name in os.listdir(coming):
        if not os.path.lexists(volume / name):
            (coming / name).rename(volume / name)
    shutil.rmtree(coming)


def _is_empty(directory: Path) -> bool:
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is None
    except PermissionError:  # a container has made it its own, and this agent is not root
        return False


@contextmanager
def _unpacked(volume: Path, archive: Iterable[bytes]) -> Iterator[Path]:
    """Give a directory beside the volume that has the files."""
    place = Path(tempfile.mkdtemp(prefix=f".{volume.name}.", dir=volume.parent))
    try:
        place.chmod(EMPTY_MODE)
        chunks = iter(archive)
        if first := next(chunks, b""):
            with tarfile.open(fileobj=_Stream(first, chunks), mode="r|") as files:
                _extract(files, place)
        yield place
    finally:
        shutil.rmtree(place, ignore_errors=True)


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Be alone in giving names in a directory; they are on disk afterwards."""
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield
        os.fsync(handle)
    finally:
        os.close(handle)


def _extract(files: tarfile.TarFile, place: Path) -> None:
    """Write the files below `place`. Links come last, so that nothing is written through one; devices do not come."""
    late: list[tuple[tarfile.TarInfo, Path]] = []
    modes: list[tuple[tarfile.TarInfo, Path]] = []
    top: PurePosixPath | None = None
    for member in files:
        path = PurePosixPath(member.name)
        top = path if top is None else top
        inner = path.relative_to(top) if path.is_relative_to(top) else path
        if inner.is_absolute() or ".." in inner.parts:
            continue
        target = place / inner
        if member.isdir():
            target.mkdir(mode=0o700, parents=True, exist_ok=True)
            modes.append((member, target))
        elif member.isfile():
            content = files.extractfile(member)
            assert content is not None, "a file has content"
            with target.open("xb") as file:
                shutil.copyfileobj(content, file)
            _own(member, target)
        elif member.issym() or member.islnk():
            late.append((member, target))
    for member, target in late:
        if member.issym():
            target.symlink_to(member.linkname)
            _own(member, target)
        else:
            linked = PurePosixPath(member.linkname)
            inner = linked.relative_to(top) if top is not None and linked.is_relative_to(top) else linked
            if not inner.is_absolute() and ".." not in inner.parts and (place / inner).is_file():
                os.link(place / inner, target, follow_symlinks=False)
    for member, target in reversed(modes):
        _own(member, target)


def _own(member: tarfile.TarInfo, target: Path) -> None:
    if os.geteuid() == 0:
        os.chown(target, member.uid, member.gid, follow_symlinks=False)
    if not member.issym():
        target.chmod(member.mode)
        os.utime(target, (member.mtime, member.mtime))


class _Stream(io.RawIOBase):
    """The chunks of an answer as a file."""

    def __init__(self, first: bytes, rest: Iterator[bytes]) -> None:
        self._held = first
        self._rest = rest

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1) -> bytes:
        while size < 0 or len(self._held) < size:
            chunk = next(self._rest, b"")
            if not chunk:
                break
            self._held += chunk
        size = len(self._held) if size < 0 else size
        taken, self._held = self._held[:size], self._held[size:]
        return taken
