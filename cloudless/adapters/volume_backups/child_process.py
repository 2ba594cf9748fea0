"""Run a module of this package in its own process, and exchange JSON lines with it."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

_BOOTSTRAP = (
    "import importlib, sys; sys.path.append(sys.argv[1]); importlib.import_module(sys.argv[2]).main(*sys.argv[3:])"
)
_LINE_BYTES_MAX = 1 << 20


def build_command(module: str) -> list[str]:
    """Return the command that calls the module's `main`. The module cannot import third-party packages."""
    import_root = Path(__file__).absolute().parents[3]
    return [sys.executable, "-I", "-S", "-X", "utf8", "-c", _BOOTSTRAP, str(import_root), f"{__package__}.{module}"]


class ChildProcess:
    """A child in its own session, which signals to the agent's process group do not reach."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    @classmethod
    async def start(cls, module: str) -> ChildProcess:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *build_command(module), stdin=pipe, stdout=pipe, env={}, start_new_session=True, limit=_LINE_BYTES_MAX
        )
        return cls(process)

    @property
    def is_running(self) -> bool:
        return self._process.returncode is None

    def send(self, message: object) -> None:
        assert self._process.stdin is not None
        if not self._process.stdin.is_closing():
            self._process.stdin.write(json.dumps(message).encode() + b"\n")

    async def receive(self) -> dict[str, Any]:
        """Return the next message, or {} if the process has exited."""
        assert self._process.stdout is not None
        line = await self._process.stdout.readline()
        return dict(json.loads(line)) if line.endswith(b"\n") else {}

    async def kill(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.communicate()
