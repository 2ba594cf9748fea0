"""Run the host's network tools."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

RUN_S = 20.0
_WORDS_MAX = 300


class Refusal(OSError):
    """A tool has run to its end, and failed."""


def find_program(name: str) -> str | None:
    """Return the path of a tool, also where PATH lacks the directories of root's."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/sbin")


def run_program(name: str, *arguments: str, given: str = "") -> str:
    """Return what a tool prints. Raises Refusal with the first line of its complaint, OSError if it has no say."""
    path = find_program(name)
    if path is None:
        raise OSError(f"{name} is not installed")
    try:
        with _holding(given.encode()) as whole:
            done = subprocess.run(
                [path, *arguments],
                stdin=whole,
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                timeout=RUN_S,
                env={**os.environ, "LC_ALL": "C"},
                check=False,
            )
    except subprocess.TimeoutExpired as error:
        raise OSError(f"{name} did not end within {RUN_S:g} s") from error
    if done.returncode < 0:
        raise OSError(f"{name} was ended by signal {-done.returncode}")
    if done.returncode:
        complaint = done.stderr.strip().partition("\n")[0].rpartition("Error: ")[2][:_WORDS_MAX]
        raise Refusal(f"{name}: {complaint or f'exit code {done.returncode}'}")
    return done.stdout


@contextmanager
def _holding(content: bytes) -> Iterator[IO[bytes]]:
    """Give an input that is complete before the tool starts: nft would commit the half that a killed agent wrote.

    It is a pipe if one can be that large, since a confined tool may be forbidden the files of its caller.
    """
    ends = os.pipe()
    with open(ends[0], "rb") as reading, open(ends[1], "wb") as writing:
        if _make_room(writing, len(content)):
            writing.write(content)
            writing.close()
            yield reading
            return
    with open(os.memfd_create("input"), "w+b") as file:
        file.write(content)
        file.seek(0)
        yield file


def _make_room(pipe: IO[bytes], size_bytes: int) -> bool:
    try:
        return fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, size_bytes) >= size_bytes
    except OSError:
        return False
