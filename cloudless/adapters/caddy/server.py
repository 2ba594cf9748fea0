"""A Caddy that serves: started, adopted, and given another configuration without the loss of a request.

All that the next agent has to know of it is a `Note` within its configuration.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from cloudless.adapters.caddy import admin
from cloudless.adapters.caddy.home import Home
from cloudless.adapters.caddy.listeners import steer
from cloudless.adapters.caddy.process import CaddyProcess, find_process, read_last_words, start_process
from cloudless.core.network.proxy.config import build_config
from cloudless.core.network.proxy.terms import Json
from cloudless.errors import HostNotReady

_LOAD_S = 60.0
_ASK_AGAIN_S = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Note:
    """Where a Caddy listens, its sockets for HTTP and HTTPS on each side, the side in use, and what it serves."""

    host: str
    http_port: int
    https_port: int
    descriptors: list[list[int]]
    side: int = 0
    digest: str = ""


class Caddy:
    """Its methods raise HostNotReady and OSError."""

    def __init__(self, home: Home, process: CaddyProcess, note: Note) -> None:
        self._home = home
        self.process = process
        self.note = note

    @classmethod
    async def start(cls, binary: Path, home: Home, apps: Json, note: Note) -> Caddy:
        note = replace(note, digest=_digest(apps))
        process = start_process(binary, home, _config(apps, note), [*note.descriptors[0], *note.descriptors[1]])
        if await _find_note(home, process, _LOAD_S) is None:
            await process.stop()
            raise HostNotReady(f"Caddy does not start: {read_last_words(home)}", hint=f"its log is in {home.path}")
        return cls(home, process, note)

    @classmethod
    async def adopt(cls, home: Home, patience_s: float) -> Caddy | None:
        """Return the one that runs. One that does not answer is ended."""
        process = find_process(home)
        if process is None:
            return None
        if note := await _find_note(home, process, patience_s):
            with suppress(OSError):  # the host no longer has its address
                _steer(home, note)  # whoever reloaded it last may not have got so far
                return cls(home, process, note)
        await process.stop()
        return None

    async def answers(self, patience_s: float) -> bool:
        return await _find_note(self._home, self.process, patience_s) is not None

    def serves(self, apps: Json) -> bool:
        return self.note.digest == _digest(apps)

    async def reload(self, apps: Json) -> None:
        """Serve `apps`; new connections wait until it does. After a failure they may wait for ever: stop it."""
        note = replace(self.note, side=1 - self.note.side, digest=_digest(apps))
        await admin.load(self._home, _config(apps, note), _LOAD_S, lambda: _steer(self._home, note))
        self.note = note


async def _find_note(home: Home, process: CaddyProcess, patience_s: float) -> Note | None:
    """Return None if it has ended, or is silent. It is asked twice: this process may have stood still once."""
    for _ in range(2):
        with suppress(TimeoutError, TypeError):  # TypeError: the note of another version
            async with asyncio.timeout(patience_s / 2):
                while process.lives():
                    with suppress(HostNotReady):
                        return Note(**await admin.read_note(home, patience_s))
                    await asyncio.sleep(_ASK_AGAIN_S)
    return None


def _steer(home: Home, note: Note) -> None:
    for port in (note.http_port, note.https_port):
        steer(note.host, port, home.user, note.side)


def _config(apps: Json, note: Note) -> Json:
    return build_config(apps, note.descriptors[note.side], asdict(note))


def _digest(apps: Json) -> str:
    return hashlib.sha256(json.dumps(apps, sort_keys=True).encode()).hexdigest()
