"""Caddy's process, which outlives the agent, and ends when its directory is gone.

It is found again by its command line, which names that directory: nothing has to be written down for it, so neither a
full disk nor an agent that is killed at the wrong moment loses it. Its configuration comes from memory.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import select
import signal
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO

from cloudless.adapters.caddy.home import FOLDER, Home
from cloudless.adapters.host import procfs
from cloudless.core.network.proxy.terms import HOME, OWN, Json
from cloudless.errors import HostNotReady

_VALIDATE_S = 120.0
_KILLED_S = 10.0
_POLL_S = 0.02
_WORDS_MAX = 300
_ENVIRONMENT = dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), f"{HOME}/{OWN}")
# It runs in /proc/PID, which is empty once that process has gone, whoever gets the pid next.
_WATCH = 'while [ -e stat ]; do [ -d "$1" ] || { kill -9 "$2"; exit; }; sleep 2 || exit; done &'


class CaddyProcess:
    """One that was started, or found."""

    def __init__(self, pid: int, child: subprocess.Popen[bytes] | None = None) -> None:
        self.pid = pid
        self._child = child
        self._pidfd = open(os.pidfd_open(pid), "rb", buffering=0)  # noqa: SIM115 - until `release`

    def lives(self) -> bool:
        return not self._has_ended_within(0)

    async def stop(self, grace_s: float = 0.0) -> None:
        """End it. Requests under way have `grace_s`."""
        for number, wait_s in ((signal.SIGTERM, grace_s), (signal.SIGKILL, _KILLED_S)):
            self._send(number)
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while self.lives():
                        await asyncio.sleep(_POLL_S)
        self.release()

    def kill(self) -> None:
        """End it at once. Blocks."""
        self._send(signal.SIGKILL)
        self._has_ended_within(_KILLED_S)
        self.release()

    def release(self) -> None:
        if self._child is not None:
            self._child.poll()
        self._pidfd.close()

    def _send(self, number: int) -> None:
        with suppress(ProcessLookupError):
            signal.pidfd_send_signal(self._pidfd.fileno(), number)

    def _has_ended_within(self, wait_s: float) -> bool:
        ended = select.poll()
        ended.register(self._pidfd, select.POLLIN)
        return bool(ended.poll(wait_s * 1000))


def start_process(binary: Path, home: Home, config: Json, descriptors: Sequence[int]) -> CaddyProcess:
    """Start it with these sockets. Raises OSError."""
    with (home.path / "output").open("wb") as output:
        child = _spawn(binary, home, "run", config, output, descriptors)
    with suppress(OSError):  # it has ended already, or this is an image without a shell
        subprocess.run(
            ["/bin/sh", "-c", _WATCH, "watch-caddy", home.path, str(child.pid)],
            cwd=f"/proc/{child.pid}",
            env={"PATH": os.environ.get("PATH", os.defpath)},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            check=False,
        )
    return CaddyProcess(child.pid, child)


def find_process(home: Home) -> CaddyProcess | None:
    """Return the Caddy that runs in this directory."""
    if not home.path.is_dir():
        return None
    argv, folder = _argv(home, "run"), home.path.stat()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(FileNotFoundError, ProcessLookupError):
            if procfs.argv_of(pid) == argv and Path(f"/proc/{pid}").stat().st_uid in (folder.st_uid, folder.st_gid):
                return CaddyProcess(pid)
    return None


def end_proxy(data_dir: Path) -> None:
    """End the Caddy that an agent has left, if any. Blocks."""
    if process := find_process(Home(data_dir / FOLDER)):
        process.kill()


def find_objection(binary: Path, home: Home, apps: Json) -> str:
    """Return why Caddy would not load this, "" if it would. Raises OSError, HostNotReady. Blocks."""
    with _spawn(binary, home, "validate", {"apps": apps}, subprocess.PIPE, ()) as child:
        try:
            said, _ = child.communicate(timeout=_VALIDATE_S)
        except subprocess.TimeoutExpired:
            child.kill()
            said = b""
    if child.returncode < 0:
        raise HostNotReady(f"{binary} was killed while it checked its configuration", hint="is memory short?")
    return _last_words(said) if child.returncode else ""


def read_last_words(home: Home) -> str:
    return _last_words((home.path / "output").read_bytes())


def _last_words(said: bytes) -> str:
    lines = said.decode(errors="replace").strip().split("\n")
    line = next((line for line in lines if line.startswith(("Error: ", "panic: "))), lines[-1])
    return re.sub(r"^Error: (.*provision [\w.]+: )?", "", line)[-_WORDS_MAX:] or "it gives no reason"


def _argv(home: Home, command: str) -> list[str]:
    """The directory is named by its inode: agents in containers have its path in common."""
    folder = home.path.stat()
    return [f"cloudless-caddy-{folder.st_dev}-{folder.st_ino}", command, "--config", "-"]


def _spawn(
    binary: Path, home: Home, command: str, config: Json, output: IO[bytes] | int, descriptors: Sequence[int]
) -> subprocess.Popen[bytes]:
    with open(os.memfd_create("caddy.json"), "w+b") as given, binary.open("rb") as program:
        given.write(json.dumps(config).encode())
        given.seek(0)
        spawn: Callable[..., subprocess.Popen] = partial(
            subprocess.Popen,
            _argv(home, command),
            stdin=given,
            stdout=output,
            stderr=subprocess.STDOUT,
            pass_fds=(*descriptors, program.fileno()),
            cwd=home.path,
            env=_ENVIRONMENT,
            user=home.user,
            group=home.user,
            extra_groups=None if home.user is None else [],
            umask=0o077,
            start_new_session=True,
        )
        try:
            return spawn(executable=binary)
        except PermissionError:  # Caddy's user does not get to where root keeps it
            return spawn(executable=f"/proc/self/fd/{program.fileno()}")
