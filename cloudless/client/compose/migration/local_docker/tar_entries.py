"""Read tar archives as sequences of entries, and write those entries to another archive."""

from __future__ import annotations

import io
import posixpath
import tarfile
from collections.abc import Callable, Iterable, Iterator
from copy import copy
from pathlib import Path
from typing import IO, Any, NamedTuple

_RECOMPUTED_HEADERS = ("path", "linkpath", "size", "uname", "gname", "GNU.sparse.")


class TarEntry(NamedTuple):
    """`header` has a normalized relative name. `content` must be read before the next entry is requested."""

    header: tarfile.TarInfo
    content: IO[bytes] | None = None


def read_stream(chunks: Iterator[bytes]) -> Iterator[TarEntry]:
    with tarfile.open(fileobj=io.BufferedReader(_ChunkReader(chunks)), mode="r|") as archive:
        for member in archive:
            header = _rename(member, posixpath.normpath)
            yield TarEntry(header, archive.extractfile(member) if member.isfile() else None)
    for _ in chunks:  # The producer reports a failure only at the end of the stream.
        pass


def read_file(path: Path, source: str = ".", target: str = ".") -> Iterator[TarEntry]:
    """Yield the entries at and below `source`, renamed to `target`. Each hard link becomes a separate file, unless the
    whole archive is read.
    """

    def move(name: str) -> str:
        return posixpath.normpath(posixpath.join(target, posixpath.relpath(f"/{name}", f"/{source}")))

    with tarfile.open(path, mode="r:") as archive:
        for member in archive:
            if source != "." and not f"{posixpath.normpath(member.name)}/".startswith(f"{source}/"):
                continue
            header = _rename(member, move)
            content = archive.extractfile(member) if member.isfile() or (member.islnk() and source != ".") else None
            if content is not None and member.islnk():
                header.type, header.linkname, header.size = tarfile.REGTYPE, "", content.seek(0, io.SEEK_END)
                content.seek(0)
            yield TarEntry(header, content)


def write_stream(entries: Iterable[TarEntry], output: IO[bytes], directory: str) -> None:
    """Write an archive that has the entries below `directory`, with numeric owners."""
    with tarfile.open(fileobj=output, mode="w|", format=tarfile.PAX_FORMAT) as archive:
        for header, content in entries:
            archive.addfile(_rename(header, lambda name: posixpath.normpath(f"{directory}/{name}")), content)


def _rename(member: tarfile.TarInfo, move: Callable[[str], str]) -> tarfile.TarInfo:
    header = copy(member)
    header.name, header.uname, header.gname = move(member.name), "", ""
    header.pax_headers = {
        key: value for key, value in member.pax_headers.items() if not key.startswith(_RECOMPUTED_HEADERS)
    }
    if member.islnk():
        header.linkname = move(member.linkname)
    elif member.isfile():
        header.type = tarfile.REGTYPE
    return header


class _ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(self._rest))
        buffer[:count] = self._rest[:count]
        self._rest = self._rest[count:]
        return count
