"""Create and extract streaming tar archives of directories with GNU tar.

Owners, modes, timestamps, links, sparse files, extended attributes and ACLs are preserved. Only one chunk is held in
memory at a time. Errors that tar reports, such as a file that changes while it is read, are raised as exceptions.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.errors import TemporaryError

CHUNK_BYTES = 1 << 20
STDERR_BYTES_MAX = 1_000
VERSION_TIMEOUT_S = 5.0
_METADATA_FLAGS = ("--numeric-owner", "--xattrs", "--xattrs-include=*", "--acls")


def check_copy_support() -> str:
    """Check whether this host can copy directories with GNU tar. Return "" if it can, or an error message otherwise."""
    if os.geteuid() != 0:
        return "the agent is not running as root, so it cannot read all files"
    program = shutil.which("tar")
    try:
        version = subprocess.run(
            [program or "tar", "--version"],
            capture_output=True,
            timeout=VERSION_TIMEOUT_S,
            check=False,
            env=_environment(),
        )
    except (OSError, subprocess.TimeoutExpired):
        return "GNU tar is not installed"
    return "" if b"GNU tar" in version.stdout else "the `tar` command on this host is not GNU tar"


async def measure(directory: Path, *, skip_mounts: bool = False) -> int:
    """Return the disk usage of a directory in bytes. Unreadable files are not counted."""
    arguments = ("du", "-skHx" if skip_mounts else "-skH", str(directory))
    process = await asyncio.create_subprocess_exec(*arguments, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        output, _ = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    try:
        return int(output.split()[0]) << 10
    except (IndexError, ValueError) as error:
        raise TemporaryError(f"cannot determine the size of {directory}") from error


async def pack(directory: Path) -> AsyncGenerator[bytes, None]:
    """Yield a tar archive of a directory in chunks. Raises TemporaryError if the archive is incomplete.

    The file system is synced first. Some file systems, such as btrfs, report zero blocks for a file that has not been
    flushed yet, and tar would then archive the file as a single hole without reading it.
    """
    try:
        await asyncio.to_thread(sync_filesystem, directory)
    except OSError as error:
        raise TemporaryError(f"cannot read {directory}: {error.strerror or error}") from error
    arguments = (
        "--create",
        "--format=posix",
        "--sparse",
        "--sort=name",
        *_METADATA_FLAGS,
        f"--directory={directory}",
        ".",
    )
    async with _run_tar(*arguments, takes_input=False) as process:
        assert process.stdout is not None
        while chunk := await _read_chunk(process.stdout):
            yield chunk


async def _read_chunk(stream: asyncio.StreamReader) -> bytes:
    """Read the next chunk of tar's output. Only the last chunk can be shorter than the chunk size. A single read from a
    pipe returns only a little data.
    """
    try:
        return await stream.readexactly(CHUNK_BYTES)
    except asyncio.IncompleteReadError as error:
        return error.partial


async def unpack(directory: Path, archive: AsyncIterator[bytes]) -> None:
    """Extract a tar archive into an empty directory. Raises TemporaryError, and propagates errors from `archive`."""
    arguments = ("--extract", "--same-owner", "--preserve-permissions", "--delay-directory-restore", *_METADATA_FLAGS)
    async with _run_tar(*arguments, f"--directory={directory}", takes_input=True) as process:
        assert process.stdin is not None
        with suppress(BrokenPipeError, ConnectionResetError):  # tar's exit code and stderr report the failure
            async for chunk in archive:
                process.stdin.write(chunk)
                await process.stdin.drain()
            process.stdin.close()
            await process.stdin.wait_closed()


@asynccontextmanager
async def _run_tar(*arguments: str, takes_input: bool) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run tar for the duration of the `with` block.

    Raises TemporaryError if tar fails. If the block exits with an exception, tar is killed.
    """
    process = await asyncio.create_subprocess_exec(
        "tar",
        *arguments,
        "--file=-",
        stdin=subprocess.PIPE if takes_input else subprocess.DEVNULL,
        stdout=subprocess.DEVNULL if takes_input else subprocess.PIPE,
        stderr=subprocess.PIPE,
        limit=CHUNK_BYTES,
        env=_environment(),
    )
    stderr_task = asyncio.create_task(_read_stderr(process))
    try:
        yield process
        code = await process.wait()
        if code != 0:
            raise TemporaryError(f"tar exited with code {code}: {await stderr_task}")
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        if process.stdout is not None:
            await process.stdout.read()  # With a full read buffer, `wait` would never return.
        await process.wait()
        stderr_task.cancel()


async def _read_stderr(process: asyncio.subprocess.Process) -> str:
    """Return the first `STDERR_BYTES_MAX` bytes of tar's stderr, joined into a single line. The remaining output is
    read and discarded.
    """
    assert process.stderr is not None
    output = b""
    while chunk := await process.stderr.read(CHUNK_BYTES):
        output = (output + chunk)[:STDERR_BYTES_MAX]
    return output.decode(errors="replace").strip().replace("\n", "; ")


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if name != "TAR_OPTIONS"} | {"LC_ALL": "C"}
