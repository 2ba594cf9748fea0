"""Start, find and stop the Caddy process.

Caddy outlives the agent and is killed when its directory is deleted. The agent finds a running Caddy by its command
line, which identifies that directory. No PID file is needed, so neither a full disk nor an agent crash can orphan the
process. The configuration is passed through an in-memory file.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import resource
import select
import signal
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import IO

from cloudless.adapters.caddy.listeners import copy_descriptor, stop_listening
from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME, ProxyDirectory
from cloudless.adapters.caddy.versions import parse_version_output
from cloudless.adapters.host import procfs
from cloudless.adapters.host.descriptors import create_memfd, open_pidfd, signal_pidfd
from cloudless.core.network.proxy.caddy_config_snippets import HOME, OWN, Json
from cloudless.errors import HostNotReady

FILE_BYTES_MAX = 16 << 20
_VALIDATE_TIMEOUT_S = 120.0
_VERSION_TIMEOUT_S = 10.0
_KILL_TIMEOUT_S = 10.0
_POLL_S = 0.02
_MESSAGE_LENGTH_MAX = 300
_ENVIRONMENT = dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), f"{HOME}/{OWN}")
# The script runs in /proc/PID, which becomes empty when that process exits, even if the PID is reused.
_WATCH = 'while [ -e stat ]; do [ -d "$1" ] || { kill -9 "$2"; exit; }; sleep 2 || exit; done &'


class CaddyProcess:
    """A handle to a Caddy process that this agent started or adopted."""

    def __init__(self, pid: int, child: subprocess.Popen[bytes] | None = None) -> None:
        self.pid = pid
        self._child = child
        self._pidfd = open(open_pidfd(pid), "rb", buffering=0)  # noqa: SIM115 - until `release`

    def is_alive(self) -> bool:
        return not self._wait_for_exit(0)

    def limit_file_size(self) -> None:
        """Limit Caddy's standard error, which is not rotated and gets a line for each failed write to a log."""
        with suppress(OSError):  # Caddy has exited, or the agent lacks CAP_SYS_RESOURCE
            resource.prlimit(self.pid, resource.RLIMIT_FSIZE, (FILE_BYTES_MAX, FILE_BYTES_MAX))

    async def stop(self, grace_s: float = 0.0) -> None:
        """Stop Caddy gracefully. Requests in progress have `grace_s` seconds to finish."""
        for signal_number, wait_s in ((signal.SIGTERM, grace_s), (signal.SIGKILL, _KILL_TIMEOUT_S)):
            self._send(signal_number)
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while self.is_alive():
                        await asyncio.sleep(_POLL_S)
        self.release()

    def request_stop(self, listeners: Iterable[int]) -> None:
        """Close Caddy's listening sockets, and make Caddy exit once its requests and streams have ended."""
        for descriptor in listeners:
            with suppress(OSError):  # the port then closes when Caddy exits
                stop_listening(self._pidfd.fileno(), descriptor)
        self._send(signal.SIGTERM)

    def copy_listeners(self, descriptors: Iterable[int], sockets: ExitStack) -> list[int]:
        """Return duplicates of Caddy's listening sockets, which stay open until `sockets` is closed. Raises OSError."""
        copies = []
        for descriptor in descriptors:
            copies.append(copy_descriptor(self._pidfd.fileno(), descriptor))
            sockets.callback(os.close, copies[-1])
        return copies

    def read_version(self, user: int | None) -> str:
        """Return the version of the running binary, or "" if it is unknown. This call blocks.

        The binary runs as `user`, who is Caddy's user, because that user controls which binary the process executes.
        """
        with suppress(OSError, subprocess.TimeoutExpired), open(f"/proc/{self.pid}/exe", "rb") as program:
            result = subprocess.run(
                [f"/proc/self/fd/{program.fileno()}", "version"],
                pass_fds=(program.fileno(),),
                env={},
                user=user,
                group=user,
                extra_groups=None if user is None else [],
                capture_output=True,
                timeout=_VERSION_TIMEOUT_S,
                check=False,
            )
            return parse_version_output(result.stdout)
        return ""

    def abort(self) -> None:
        """Kill Caddy, but keep this handle usable."""
        self._send(signal.SIGKILL)

    def kill(self) -> None:
        """Kill Caddy immediately and block until it has exited."""
        self._send(signal.SIGKILL)
        self._wait_for_exit(_KILL_TIMEOUT_S)
        self.release()

    def release(self) -> None:
        if self._child is not None:
            self._child.poll()
        self._pidfd.close()

    def _send(self, number: int) -> None:
        with suppress(ProcessLookupError):
            signal_pidfd(self._pidfd.fileno(), number)

    def _wait_for_exit(self, wait_s: float) -> bool:
        poller = select.poll()
        poller.register(self._pidfd, select.POLLIN)
        return bool(poller.poll(wait_s * 1000))


def start_process(binary: Path, home: ProxyDirectory, config: Json, descriptors: Sequence[int]) -> CaddyProcess:
    """Start Caddy with the given configuration and listening sockets. Raises OSError."""
    with (home.path / "output").open("wb") as output:
        child = _spawn(binary, home, "run", config, output, descriptors)
    with suppress(OSError):  # Caddy has already exited, or the agent runs in an image without a shell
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


def find_process(home: ProxyDirectory) -> CaddyProcess | None:
    """Find the newest Caddy process whose working directory is `home`. Return None if no such process exists."""
    return next(list_processes(home), None)


def list_processes(home: ProxyDirectory) -> Iterator[CaddyProcess]:
    """Yield the Caddy processes of `home`, newest first. Older ones are finishing their requests after a handover."""
    if not home.path.is_dir():
        return
    argv, stat = _build_argv(home, "run"), home.path.stat()
    starts = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(FileNotFoundError, ProcessLookupError):
            if procfs.argv_of(pid) == argv and Path(f"/proc/{pid}").stat().st_uid in (stat.st_uid, stat.st_gid):
                starts.append((procfs.start_ticks(pid) or 0, pid))
    for _, pid in sorted(starts, reverse=True):
        with suppress(ProcessLookupError):
            yield CaddyProcess(pid)


def kill_proxy(data_dir: Path) -> None:
    """Kill the Caddy processes that an agent left running, and block until they have exited."""
    for process in list_processes(ProxyDirectory(data_dir / DIRECTORY_NAME)):
        process.kill()


def validate_config(binary: Path, home: ProxyDirectory, apps: Json) -> str:
    """Validate a Caddy configuration by running `caddy validate`. Return the error message, or "" if the configuration
    is valid.

    This call blocks. Raises OSError or HostNotReady.
    """
    with _spawn(binary, home, "validate", {"apps": apps}, subprocess.PIPE, ()) as child:
        try:
            output, _ = child.communicate(timeout=_VALIDATE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            child.kill()
            output = b""
    if child.returncode < 0:
        raise HostNotReady(
            f"Caddy was killed while validating its configuration (binary: {binary})",
            hint="check whether the node is low on memory",
        )
    return _extract_error(output) if child.returncode else ""


def read_exit_error(home: ProxyDirectory) -> str:
    return _extract_error((home.path / "output").read_bytes())


def _extract_error(output: bytes) -> str:
    lines = output.decode(errors="replace").strip().split("\n")
    line = next((line for line in lines if line.startswith(("Error: ", "panic: "))), lines[-1])
    return (
        re.sub(r"^Error: (.*provision [\w.]+: )?", "", line)[-_MESSAGE_LENGTH_MAX:] or "Caddy printed no error message"
    )


def _build_argv(home: ProxyDirectory, command: str) -> list[str]:
    """Return the command line for a Caddy process.

    The command line identifies the proxy directory by inode, because agents in different containers can have the same
    path.
    """
    stat = home.path.stat()
    return [f"cloudless-caddy-{stat.st_dev}-{stat.st_ino}", command, "--config", "-"]


def _spawn(
    binary: Path, home: ProxyDirectory, command: str, config: Json, output: IO[bytes] | int, descriptors: Sequence[int]
) -> subprocess.Popen[bytes]:
    with open(create_memfd("caddy.json"), "w+b") as config_file, binary.open("rb") as program:
        config_file.write(json.dumps(config).encode())
        config_file.seek(0)
        spawn: Callable[..., subprocess.Popen] = partial(
            subprocess.Popen,
            _build_argv(home, command),
            stdin=config_file,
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
        except PermissionError:  # Caddy's user cannot access the directory in which root stores the binary
            return spawn(executable=f"/proc/self/fd/{program.fileno()}")
