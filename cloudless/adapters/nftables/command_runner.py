"""Run the host's network tools, such as nft, ip and iptables."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import IO

from cloudless.adapters.host.descriptors import create_memfd

RUN_TIMEOUT_S = 20.0
_POLL_PERIOD_MIN_S = 0.003
_MESSAGE_LENGTH_MAX = 300


class ToolFailed(OSError):
    """Raised when a network tool exits with a nonzero status."""


def find_program(name: str) -> str | None:
    """Return the path of a network tool, searching /usr/sbin and /sbin in addition to PATH."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/sbin")


def run_program(name: str, *arguments: str, stdin_text: str = "", is_done: Callable[[], bool] | None = None) -> str:
    """Run a network tool and return its standard output.

    If `is_done` returns True while the tool is still running, return "" and let the tool exit in the background.

    Raises ToolFailed with the first line of standard error if the tool exits with a nonzero status. Raises a plain
    OSError if the tool is missing, times out or is killed.
    """
    path = find_program(name)
    if path is None:
        raise OSError(f"{name} is not installed")
    with _buffered_input(stdin_text.encode()) as stdin:
        process = subprocess.Popen(
            [path, *arguments],
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            env={**os.environ, "LC_ALL": "C"},
        )
    try:
        output = _read_output(name, process, is_done)
    except BaseException:
        with process:
            process.kill()
        raise
    if output is None:
        threading.Thread(target=process.communicate, name=f"{name}-exit", daemon=True).start()
        return ""
    if process.returncode < 0:
        raise OSError(f"the {name} command was killed by signal {-process.returncode}")
    if process.returncode:
        message = output[1].strip().partition("\n")[0].rpartition("Error: ")[2][:_MESSAGE_LENGTH_MAX]
        raise ToolFailed(f"{name}: {message or f'exit code {process.returncode}'}")
    return output[0]


def _read_output(
    name: str, process: subprocess.Popen[str], is_done: Callable[[], bool] | None
) -> tuple[str, str] | None:
    """Return the standard output and standard error of a tool, or None as soon as `is_done` returns True."""
    started_s = time.monotonic()
    while (elapsed_s := time.monotonic() - started_s) < RUN_TIMEOUT_S:
        poll_s = max(_POLL_PERIOD_MIN_S, elapsed_s / 10) if is_done is not None else RUN_TIMEOUT_S
        with suppress(subprocess.TimeoutExpired):
            return process.communicate(timeout=poll_s)
        if is_done is not None and is_done():
            return None
    raise OSError(f"the {name} command did not finish within {RUN_TIMEOUT_S:g} s")


@contextmanager
def _buffered_input(content: bytes) -> Iterator[IO[bytes]]:
    """Yield a temporary file that provides `content` as the standard input of a command. The file is fully written
    before the command starts.

    The input must be complete before the tool starts, because nft would commit a partial script if the agent were
    killed while writing. A pipe is used if it can hold the content, because a confined tool may be denied access to its
    caller's files.
    """
    ends = os.pipe()
    with open(ends[0], "rb") as reading, open(ends[1], "wb") as writing:
        if _resize_pipe(writing, len(content)):
            writing.write(content)
            writing.close()
            yield reading
            return
    with open(create_memfd("input"), "w+b") as file:
        file.write(content)
        file.seek(0)
        yield file


def _resize_pipe(pipe: IO[bytes], size_bytes: int) -> bool:
    try:
        return fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, size_bytes) >= size_bytes
    except OSError:
        return False
