"""Manage the subprocess that parses manifests. The subprocess is started on first use and restarted if it exits."""

from __future__ import annotations

import asyncio
import io
import os
import pickle
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Any

import yaml

from cloudless import __file__ as own_file
from cloudless.adapters.manifest_reader.worker import (
    CPU_LIMIT_S,
    CPU_LIMIT_SIGNAL,
    INVALID,
    LENGTH,
    OVER_LIMIT,
    TOO_LARGE,
)
from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, check_manifest_size
from cloudless.core.manifest import WorkloadManifest
from cloudless.errors import InvalidSpec, TooLarge, Unavailable

PARSE_TIMEOUT_S = 10.0
"""The wall-clock timeout for parsing. Exceeding it means that the host is overloaded, not that the manifest is invalid.
"""
START_TIMEOUT_S = 60.0
"""The timeout for a new process's first request, which includes the imports. A retry would have to repeat them."""
_ALLOWED_MODULES = (
    "cloudless.core.compose.",
    "cloudless.core.model.",
    "cloudless.core.manifest.",
    "cloudless.core.reason_codes",
    "cloudless.core.text.unquoted_scalar",
    "cloudless.errors",
)
_PATHS = tuple(dict.fromkeys(str(Path(file).resolve().parents[1]) for file in (own_file, yaml.__file__)))


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerKind:
    """The module whose `main` function the process runs. `subject` and `size_hint` are used in error messages."""

    module: str
    subject: str
    size_hint: str


_MANIFESTS = WorkerKind(
    module="cloudless.adapters.manifest_reader.worker",
    subject="manifest",
    size_hint="split the manifest into several smaller manifests",
)


class ReaderProcess:
    """A client for a parser process. The caller must submit only one request at a time."""

    def __init__(self, kind: WorkerKind = _MANIFESTS) -> None:
        self._kind = kind
        self._process: Process | None = None

    async def read(self, text: str) -> tuple[WorkloadManifest, ...]:
        """Parse a manifest and return its workloads. Raises InvalidSpec, TooLarge or Unavailable."""
        check_manifest_size(text)
        read_task: asyncio.Task[tuple[WorkloadManifest, ...]] = asyncio.create_task(
            self.send(text.encode("utf-8", "surrogatepass"))
        )
        try:
            return await asyncio.shield(read_task)
        except asyncio.CancelledError:
            while not read_task.done():  # waiting for the response is cheaper than starting a new process
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([read_task])
            read_task.exception()  # mark the exception as retrieved
            raise

    async def send(self, request: bytes) -> Any:
        """Send a request and return the result. Canceling this method stops the process."""
        process = self._process
        timeout_s = PARSE_TIMEOUT_S
        if process is None or process.returncode is not None:
            process = await self._start_process()
            timeout_s = START_TIMEOUT_S
        done = False
        try:
            async with asyncio.timeout(timeout_s):
                kind, payload = await _send_request(process, request)
            done = True
        except TimeoutError as error:
            raise Unavailable(
                f"the {self._kind.subject} parser timed out because the coordinator's host is busy", hint="try again"
            ) from error
        except (OSError, EOFError) as error:
            raise _exit_to_error(await process.wait(), self._kind) from error
        finally:
            if not done:  # a partial response may still be in the pipe
                await self.stop()
        if kind == INVALID:
            raise InvalidSpec(payload[0], hint=payload[1])
        if kind == TOO_LARGE:
            raise TooLarge(payload[0], hint=payload[1])
        if kind == OVER_LIMIT:
            raise TooLarge(f"the {self._kind.subject} {payload}", hint=self._kind.size_hint)
        return payload

    async def stop(self) -> None:
        """Stop the parser process if it is running. The next manifest starts a new process."""
        process, self._process = self._process, None
        if process is not None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _start_process(self) -> Process:
        try:
            self._process = await asyncio.create_subprocess_exec(
                sys.executable,
                *_build_arguments(self._kind.module),
                stdin=PIPE,
                stdout=PIPE,
                stderr=DEVNULL,
                limit=TEXT_BYTES_MAX,
                cwd="/",
                start_new_session=True,  # do not share the coordinator's Ctrl-C or its raised priority
                env={"PATH": os.defpath, "LC_ALL": "C.UTF-8"},
            )
        except OSError as error:
            raise Unavailable(
                f"cannot start the {self._kind.subject} parser process: {error}",
                hint="send the request to another coordinator",
            ) from error
        return self._process


def _build_arguments(module: str) -> tuple[str, ...]:
    # -I and -S prevent the import of user modules and of startup hooks from site-packages.
    return "-I", "-S", "-c", f"import sys; sys.path += {_PATHS!r}; from {module} import main; main()"


def _exit_to_error(exit_code: int, kind: WorkerKind) -> TooLarge | Unavailable:
    """Convert the exit code of the parser process to an error.

    A failure that the manifest caused is not retryable, so that the manifest is not sent to the next coordinator.
    """
    if -exit_code in (signal.SIGKILL, signal.SIGTERM):
        return Unavailable(f"the {kind.subject} parser process was terminated", hint="try again")
    if -exit_code == CPU_LIMIT_SIGNAL:
        return TooLarge(
            f"the {kind.subject} takes more than {CPU_LIMIT_S:g} s of CPU time to parse", hint=kind.size_hint
        )
    return TooLarge(
        f"the parser process crashed while reading the {kind.subject} (exit code {exit_code})", hint=kind.size_hint
    )


async def _send_request(process: Process, request: bytes) -> tuple[int, Any]:
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write(LENGTH.pack(len(request)) + request)
    await process.stdin.drain()
    (length,) = LENGTH.unpack(await process.stdout.readexactly(LENGTH.size))
    response: tuple[int, Any] = _Unpickler(io.BytesIO(await process.stdout.readexactly(length))).load()
    return response


def _find_member(kind: type[Enum], name: str) -> Enum:
    return kind[name]


class _Unpickler(pickle.Unpickler):
    """An unpickler that loads only the result types, so that a compromised parser cannot attack the coordinator."""

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("builtins", "getattr"):  # Python 3.11 pickles enum members with getattr
            return _find_member
        if not module.startswith(_ALLOWED_MODULES):
            raise pickle.UnpicklingError(f"cannot unpickle class {module}.{name}: the module is not on the allowlist")
        loaded = super().find_class(module, name)
        # A dotted name could also reach objects that an allowed module has imported.
        if not isinstance(loaded, type) or not loaded.__module__.startswith(_ALLOWED_MODULES):
            raise pickle.UnpicklingError(f"class {module}.{name} is not an allowed manifest type")
        return loaded
