"""Get registry credentials from a Docker credential helper (`docker-credential-HELPER`) on this node.

A helper is a third-party program, so it may hang, print unlimited output or leave child processes behind.
`HELPER_TIMEOUT_S` limits its run time and `OUTPUT_BYTES_MAX` limits its output. The output is shown only if the helper
reports a failure.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
from asyncio.subprocess import PIPE, Process
from contextlib import suppress

from cloudless.errors import ImageMissing, TemporaryError
from cloudless.ports import ImageLogin

HELPER_TIMEOUT_S = 30.0
"""The timeout is long because a helper may have to contact its cloud provider."""
OUTPUT_BYTES_MAX = 64 * 1024


async def run_credential_helper(login: ImageLogin, address: str) -> tuple[str, str]:
    """Run a Docker credential helper and return the user name and password for a registry.

    Raises ImageMissing if the helper is not installed, and TemporaryError if it fails.
    """
    program = f"docker-credential-{login.helper}"
    path = shutil.which(program)
    if path is None:
        raise ImageMissing(
            f"registry {login.registry} requires the credential helper {program}, which is not installed on this node"
        )
    prefix = f"credential helper {program} failed for registry {login.registry}"
    try:
        async with asyncio.timeout(HELPER_TIMEOUT_S):
            exit_code, stdout, stderr = await _run(path, address)
    except TimeoutError as error:
        raise TemporaryError(f"{prefix}: the helper did not finish within {HELPER_TIMEOUT_S:g} s") from error
    except OSError as error:
        raise TemporaryError(f"{prefix}: {error.strerror}") from error
    if max(len(stdout), len(stderr)) > OUTPUT_BYTES_MAX:
        raise TemporaryError(f"{prefix}: the helper's output exceeds the limit of {OUTPUT_BYTES_MAX} bytes")
    if exit_code:
        output = (stdout or stderr).decode(errors="replace").strip()
        raise TemporaryError(f"{prefix}: {output[:300] or f'exit code {exit_code}'}")
    try:
        credentials = json.loads(stdout)
        return str(credentials["Username"]), str(credentials["Secret"])
    except (ValueError, LookupError, TypeError, RecursionError):
        # Omit the cause, because it may contain a password.
        raise TemporaryError(
            f"{prefix}: the helper's output must be a JSON object with `Username` and `Secret` fields"
        ) from None


async def _run(path: str, address: str) -> tuple[int, bytes, bytes]:
    """Run a Docker credential helper and return its exit code, stdout and stderr.

    The helper is killed as soon as its output exceeds `OUTPUT_BYTES_MAX`, so the result is at most slightly longer.
    """
    process = await asyncio.create_subprocess_exec(
        path, "get", stdin=PIPE, stdout=PIPE, stderr=PIPE, start_new_session=True
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    finished = False
    try:
        process.stdin.write(address.encode())
        process.stdin.close()
        stdout, stderr = await asyncio.gather(_read(process, process.stdout), _read(process, process.stderr))
        exit_code = await process.wait()
        finished = True
        return exit_code, stdout, stderr
    finally:
        if not finished:
            _kill_process_group(process)
            await process.wait()


async def _read(process: Process, stream: asyncio.StreamReader) -> bytes:
    output = b""
    while chunk := await stream.read(OUTPUT_BYTES_MAX):
        output += chunk
        if len(output) > OUTPUT_BYTES_MAX:
            _kill_process_group(process)
            break
    # `Process.wait` also waits for the pipes to close, which asyncio does not detect while its read buffer is full.
    while await stream.read(OUTPUT_BYTES_MAX):
        pass
    return output


def _kill_process_group(process: Process) -> None:
    """Kill the credential helper and all other processes in its process group. Most helpers are wrapper scripts that
    start child processes.
    """
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
