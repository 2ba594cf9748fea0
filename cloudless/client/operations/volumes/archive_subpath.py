"""Reduce a tar stream to one of its directories, for `volume import --subpath`."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import PurePosixPath

from cloudless.adapters.host.untrusted_archive import StrictTarInfo
from cloudless.client.operations.file_copy.extraction import ChunkReader
from cloudless.client.operations.file_copy.packing import END_MARKER
from cloudless.errors import FieldViolation, InvalidSpec

CHUNK_BYTES = 1 << 20
_REWRITTEN_HEADERS = ("path", "linkpath", "size", "GNU.sparse.")


def select_subpath(archive: Iterable[bytes], subpath: str) -> Iterator[bytes]:
    """Yield an archive whose root is the directory `subpath`. Raises InvalidSpec before the archive is complete."""
    top, source = _to_relative(subpath), io.BufferedReader(ChunkReader(iter(archive)))
    is_found = False
    try:
        with tarfile.open(fileobj=source, mode="r|", tarinfo=StrictTarInfo) as files:
            while (member := files.next()) is not None:
                if _to_relative(member.name).is_relative_to(top):
                    is_found = True
                    yield from _copy_member(files, member, top)
                files.members.clear()  # type: ignore[attr-defined]
            _require_end(partial(files.fileobj.read, tarfile.RECORDSIZE))
    except tarfile.TarError as error:
        raise InvalidSpec([FieldViolation("--file", f"is not a complete tar archive: {error}")]) from error
    if not is_found:
        raise _build_error(f"the source has no directory {subpath!r}")
    yield END_MARKER


def _copy_member(files: tarfile.TarFile, member: tarfile.TarInfo, top: PurePosixPath) -> Iterator[bytes]:
    """The holes of a sparse file become zeros, from which the node restores them."""
    content = files.extractfile(member) if member.isreg() else None
    member.name = str(_to_relative(member.name).relative_to(top))
    if member.name == "." and not member.isdir():
        raise _build_error(f"{str(top)!r} is not a directory")
    if member.islnk():
        target = _to_relative(member.linkname)
        if not target.is_relative_to(top):
            raise _build_error(f"{member.name!r} is a hard link to {member.linkname!r}, which is outside the directory")
        member.linkname = str(target.relative_to(top))
    headers = member.pax_headers.items()
    member.pax_headers = {key: value for key, value in headers if not key.startswith(_REWRITTEN_HEADERS)}
    if content is None:
        yield member.tobuf(tarfile.PAX_FORMAT)
        return
    member.type = tarfile.REGTYPE
    yield member.tobuf(tarfile.PAX_FORMAT)
    yield from iter(partial(content.read, CHUNK_BYTES), b"")
    yield bytes(-member.size % tarfile.BLOCKSIZE)


def _require_end(read: Callable[[], bytes]) -> None:
    """Read the rest of the source, which also reports its read errors there."""
    if any(chunk.strip(b"\0") for chunk in iter(read, b"")):
        message = "has data after its end marker; concatenated archives cannot be imported"
        raise InvalidSpec([FieldViolation("--file", message)])


def _to_relative(name: str) -> PurePosixPath:
    return PurePosixPath(name.lstrip("/"))


def _build_error(message: str) -> InvalidSpec:
    return InvalidSpec([FieldViolation("--subpath", message)])
