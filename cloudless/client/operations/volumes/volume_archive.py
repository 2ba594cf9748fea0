"""Produce the uncompressed tar stream for `volume import` from a local directory or an archive file."""

from __future__ import annotations

import bz2
import errno
import gzip
import io
import lzma
import os
import stat
import subprocess
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cloudless.client.environment import copy_environment
from cloudless.client.progress import bind_handler, warn
from cloudless.errors import FieldViolation, InvalidSpec

CHUNK_BYTES = 1 << 20
_OPENERS: dict[bytes, Callable[[Any], Any]] = {b"\x1f\x8b": gzip.open, b"BZh9": bz2.open, b"\xfd7zXZ\0": lzma.open}


def read_archive(source: str | os.PathLike[str]) -> Iterator[bytes]:
    """Return an uncompressed tar stream for a directory or an archive file. Any thread may read the stream.

    Reading raises InvalidSpec if the source cannot be read completely.
    """
    return _read_path(os.fspath(source), bind_handler(warn))


def read_archive_descriptor(descriptor: int, name: str) -> Iterator[bytes]:
    """Yield an uncompressed tar stream from an open file descriptor, such as a pipe. `name` is used in errors.

    This function takes a descriptor because the stream is read in a daemon thread. Python aborts at exit if such a
    thread holds the lock of a file object that is still open, such as `sys.stdin.buffer`.
    """
    with _convert_read_errors(name), open(descriptor, "rb", closefd=False) as file:
        yield from _read(file)


def _read_path(path: str, report_warning: Callable[[str], None]) -> Iterator[bytes]:
    with _convert_read_errors(path):
        if Path(path).is_dir():
            yield from _pack(path, report_warning)
        else:
            with Path(path).open("rb") as file:
                yield from _read(file)


@contextmanager
def _convert_read_errors(name: str) -> Iterator[None]:
    try:
        yield
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise InvalidSpec([FieldViolation("--file", f"cannot read {name}: {error}")]) from error


def _read(file: io.BufferedReader) -> Iterator[bytes]:
    head = file.peek(max(map(len, _OPENERS)))
    plain = next((opener(file) for magic, opener in _OPENERS.items() if head.startswith(magic)), file)
    yield from iter(lambda: plain.read(CHUNK_BYTES), b"")


def _pack(directory: str, report_warning: Callable[[str], None]) -> Iterator[bytes]:
    """Yield a tar archive of a directory. Report the messages of tar, such as a file that changed during the read."""
    sparse = ["--sparse"] if _is_gnu_tar() and not _has_data_without_blocks(directory) else []
    command = ["tar", "-c", *sparse, "-f", "-", "."]
    with tempfile.TemporaryFile("w+", errors="replace") as messages:
        with subprocess.Popen(
            command, cwd=directory, stdout=subprocess.PIPE, stderr=messages, env=copy_environment()
        ) as tar:
            output = tar.stdout
            assert output is not None
            yield from iter(lambda: output.read(CHUNK_BYTES), b"")
        messages.seek(0)
        for message in messages:
            report_warning(message.rstrip())
    if tar.returncode:
        message = (
            f"tar could not read all files in {directory}; stop any process that writes to it, and run as a "
            "user with read permission"
        )
        raise InvalidSpec([FieldViolation("--file", message)])


def _is_gnu_tar() -> bool:
    """Return whether the installed `tar` is GNU tar. GNU tar needs `--sparse` to handle sparse files.

    BSD tar detects holes without an option. BusyBox tar cannot; the node then restores them from runs of zeros.
    """
    version = subprocess.run(
        ["tar", "--version"], stdin=subprocess.DEVNULL, capture_output=True, check=False, env=copy_environment()
    )
    return b"GNU tar" in version.stdout


def _has_data_without_blocks(directory: str) -> bool:
    """Return whether a directory has a file that contains data even though `stat` reports zero allocated disk blocks.

    `tar --sparse` would lose that data, because it stores such a file as a hole without reading it. Some FUSE file
    systems report no blocks for any file, and Btrfs can do so for a file that was just written.
    """
    for parent, _, names in os.walk(directory):
        for path in (os.path.join(parent, name) for name in names):
            status = os.lstat(path)
            if stat.S_ISREG(status.st_mode) and status.st_size and not status.st_blocks and _may_have_data(path):
                return True
    return False


def _may_have_data(path: str) -> bool:
    try:
        with open(path, "rb", buffering=0) as file:
            os.lseek(file.fileno(), 0, os.SEEK_DATA)
    except OSError as error:
        return error.errno != errno.ENXIO
    return True
