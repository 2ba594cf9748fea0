"""The coordinator's side of the process that reads manifests: begun at the first need, and anew after it has ended."""

from __future__ import annotations

import asyncio
import io
import os
import pickle
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Any

import yaml

from cloudless import __file__ as own_file
from cloudless.adapters.manifest_reader.worker import INVALID, LENGTH, OVERTIME, PROCESSOR_S, SPLIT, TOO_LARGE
from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, refuse_large
from cloudless.core.manifest import WorkloadManifest
from cloudless.errors import InvalidSpec, TooLarge, Unavailable

PATIENCE_S = 10.0
"""By the clock on the wall: a machine that is short of processor time is no fault of the text."""
_VALUES = ("cloudless.core.model.", "cloudless.core.manifest.", "cloudless.core.text.typed", "cloudless.errors")
_MODULE = "cloudless.adapters.manifest_reader.worker"
_PATHS = tuple(dict.fromkeys(str(Path(file).resolve().parents[1]) for file in (own_file, yaml.__file__)))
# -I -S: neither the user's modules nor anything that site-packages would start are imported.
_COMMAND = ("-I", "-S", "-c", f"import sys; sys.path += {_PATHS!r}; from {_MODULE} import main; main()")


class ReaderProcess:
    """Reads one manifest at a time: whoever asks sees to that."""

    def __init__(self) -> None:
        self._process: Process | None = None

    async def read(self, text: str) -> tuple[WorkloadManifest, ...]:
        """Return the workloads of a manifest. Raises InvalidSpec, TooLarge, Unavailable."""
        refuse_large(text)
        reading = asyncio.create_task(self._read(text))
        try:
            return await asyncio.shield(reading)
        except asyncio.CancelledError:
            while not reading.done():  # the next text comes after this answer; another process would cost more
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([reading])
            reading.exception()  # nobody else hears of it
            raise

    async def _read(self, text: str) -> tuple[WorkloadManifest, ...]:
        process = self._process
        if process is None or process.returncode is not None:
            process = await self._begin()
        done = False
        try:
            async with asyncio.timeout(PATIENCE_S):
                kind, found = await _ask(process, text)
            done = True
        except TimeoutError as error:
            raise Unavailable("the manifest was not read in time: this machine is busy", hint="try again") from error
        except (OSError, EOFError) as error:
            raise _blame(await process.wait()) from error
        finally:
            if not done:  # half an answer may be on its way
                await self.stop()
        if kind == INVALID:
            raise InvalidSpec(found[0], hint=found[1])
        if kind == TOO_LARGE:
            raise TooLarge(found[0], hint=found[1])
        return found

    async def stop(self) -> None:
        """End the process, if there is one; the next manifest begins another."""
        process, self._process = self._process, None
        if process is not None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _begin(self) -> Process:
        try:
            self._process = await asyncio.create_subprocess_exec(
                sys.executable,
                *_COMMAND,
                stdin=PIPE,
                stdout=PIPE,
                stderr=DEVNULL,
                limit=TEXT_BYTES_MAX,
                cwd="/",
                start_new_session=True,  # Ctrl-C is for the coordinator, and so is its place before other programs
                env={"PATH": os.defpath, "LC_ALL": "C.UTF-8"},
            )
        except OSError as error:
            raise Unavailable(f"manifests cannot be read here now: {error}", hint="ask another coordinator") from error
        return self._process


def _blame(exit_code: int) -> TooLarge | Unavailable:
    """Return why there is no answer. What the text has done must not be tried on the next coordinator."""
    if -exit_code in (signal.SIGKILL, signal.SIGTERM):
        return Unavailable("the process that reads manifests was ended", hint="try again")
    if -exit_code == OVERTIME:
        return TooLarge(f"the manifest takes more than {PROCESSOR_S:g} s of processor time to read", hint=SPLIT)
    return TooLarge(f"the manifest ended the process that read it (exit code {exit_code})", hint=SPLIT)


async def _ask(process: Process, text: str) -> tuple[int, Any]:
    assert process.stdin is not None
    assert process.stdout is not None
    raw = text.encode("utf-8", "surrogatepass")
    process.stdin.write(LENGTH.pack(len(raw)) + raw)
    await process.stdin.drain()
    (length,) = LENGTH.unpack(await process.stdout.readexactly(LENGTH.size))
    answer: tuple[int, Any] = _Unpickler(io.BytesIO(await process.stdout.readexactly(length))).load()
    return answer


def _find_member(kind: type[Enum], name: str) -> Enum:
    return kind[name]


class _Unpickler(pickle.Unpickler):
    """Makes nothing but our own values: a process that a text has taken over gets no further."""

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("builtins", "getattr"):  # so Python 3.11 writes the member of an enum
            return _find_member
        if not module.startswith(_VALUES):
            raise pickle.UnpicklingError(f"{module}.{name} is no part of a manifest")
        found = super().find_class(module, name)
        # By a dotted name it would also find what such a module has imported.
        if not isinstance(found, type) or not found.__module__.startswith(_VALUES):
            raise pickle.UnpicklingError(f"{module}.{name} is no value of a manifest")
        return found
