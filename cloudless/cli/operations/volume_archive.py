"""What `volume import` sends: a directory of this machine as a tar archive, or an archive without its compression."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import subprocess
import sys
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, cast

from cloudless.errors import InvalidSpec, Problem

CHUNK_BYTES = 1 << 20
_OPENERS: dict[bytes, Callable[[Any], Any]] = {b"\x1f\x8b": gzip.open, b"BZh9": bz2.open, b"\xfd7zXZ\0": lzma.open}


def read_archive(source: str) -> Iterator[bytes]:
    """Yield the archive of a directory, a file, or standard input ("-"). Raises InvalidSpec if it is not all."""
    try:
        if source == "-":
            yield from _read(cast("io.BufferedReader", sys.stdin.buffer))
        elif Path(source).is_dir():
            yield from _pack(source)
        else:
            with Path(source).open("rb") as file:
                yield from _read(file)
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise InvalidSpec([Problem("--file", f"{source} cannot be read: {error}")]) from error


def _read(file: io.BufferedReader) -> Iterator[bytes]:
    begin = file.peek(max(map(len, _OPENERS)))
    plain = next((opener(file) for magic, opener in _OPENERS.items() if begin.startswith(magic)), file)
    yield from iter(lambda: plain.read(CHUNK_BYTES), b"")


def _pack(directory: str) -> Iterator[bytes]:
    """What tar has to say, such as that a file has changed as it was read, goes to the person."""
    with subprocess.Popen(["tar", "-c", "-f", "-", "."], cwd=directory, stdout=subprocess.PIPE) as tar:
        output = tar.stdout
        assert output is not None
        yield from iter(lambda: output.read(CHUNK_BYTES), b"")
    if tar.returncode:
        why = f"tar could not read all of {directory}: stop what writes there, and run as a user who may read it"
        raise InvalidSpec([Problem("--file", why)])
