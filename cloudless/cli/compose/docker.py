"""The Docker of this machine, asked through its own program: so contexts, builders and logins are the user's."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from cloudless.errors import Unavailable, UserError

ASK_S = 60.0
CHUNK_BYTES = 1024 * 1024
_STDERR = 2


def is_installed() -> bool:
    return shutil.which("docker") is not None


def ask(*words: str, given: bytes = b"", timeout_s: float = ASK_S) -> str:
    """Return what `docker WORDS` prints. Raises Unavailable. A Ctrl-C in the terminal does not reach it."""
    try:
        done = subprocess.run(
            ["docker", *words], input=given, capture_output=True, timeout=timeout_s, check=False, start_new_session=True
        )
    except OSError as error:
        raise Unavailable(f"`docker` cannot be run on this machine: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(f"`docker {words[0]}` has not ended after {timeout_s:g} s") from error
    if done.returncode:
        raise _failure(words, done.stderr)
    return done.stdout.decode(errors="replace")


@contextmanager
def stream(*words: str) -> Iterator[Iterator[bytes]]:
    """Give what `docker WORDS` prints, for any thread to read. That raises Unavailable if a part is missing."""
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(
            ["docker", *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, start_new_session=True
        ) as process,
    ):

        def read() -> Iterator[bytes]:
            assert process.stdout is not None
            while chunk := process.stdout.read(CHUNK_BYTES):
                yield chunk
            if process.wait():
                errors.seek(0)
                raise _failure(words, errors.read())

        try:
            yield read()
        finally:
            process.kill()


def find_image(name: str) -> dict[str, Any] | None:
    """Return what Docker knows of an image; None if it has none of that name, or cannot be asked."""
    try:
        return json.loads(ask("image", "inspect", "--", name))[0]
    except Unavailable:
        return None


def build(service: str, arguments: Sequence[str], dockerfile: str, variables: Mapping[str, str]) -> None:
    """Build with BuildKit, whose output goes to stderr. Raises UserError."""
    environment = {**variables, **os.environ, "DOCKER_BUILDKIT": "1"}
    try:
        done = subprocess.run(
            ["docker", "build", *arguments], input=dockerfile.encode(), stdout=_STDERR, env=environment, check=False
        )
    except OSError as error:
        raise UserError(
            f"{service} has to be built, and `docker` cannot be run on this machine: {error.strerror}",
            hint="install Docker, or run `cloudless compose build` on a machine that has it",
        ) from error
    if done.returncode:
        raise UserError(f"the build of {service} failed", hint="Docker's output above says why")


def _failure(words: Sequence[str], printed: bytes) -> Unavailable:
    said = " ".join(printed.decode(errors="replace").split())
    return Unavailable(f"`docker {words[0]}` failed: {said}")
