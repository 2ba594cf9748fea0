"""Start processes of `cloudless` that have their modules already.

Importing takes a coordinator a second of a processor, and the tests start hundreds of processes. So one process a
session imports everything, starts nothing, and forks whenever one is wanted. What then runs is the program as always,
from its arguments on: with its own environment, session and exit code. What `dev up` starts, older releases and what
is measured are started in the usual way.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any, NoReturn

from cloudless.adapters.host.descriptors import open_pidfd
from tests.architecture.tree import ROOT

BEGIN_S = 60.0
"""The timeout for starting a process. The first process also waits for the imports."""
_PACKAGES = ("cloudless.agent", "cloudless.cli", "cloudless.coordinator")
_BEFORE_GRPC = {"GRPC_ENABLE_FORK_SUPPORT": "0", "GRPC_VERBOSITY": "NONE"}
"""What the program sets before it imports grpc."""


class Started:
    """A process that was started here, with what tests use of `subprocess.Popen`.

    `module`: whose `main` it runs. `errors`: where stderr goes, if not to `output`.
    """

    def __init__(
        self, arguments: list[str], environment: Mapping[str, str], output: IO[Any], errors: IO[Any] | None = None,
        module: str = "cloudless.cli.main", cwd: Path = ROOT,
    ) -> None:  # fmt: skip
        self.returncode: int | None = None
        self._news, theirs = socket.socketpair()
        request = {"module": module, "arguments": arguments, "environment": dict(environment), "cwd": str(cwd)}
        asked = json.dumps(request).encode()
        with theirs, open(os.devnull) as nothing:
            socket.send_fds(
                _server(), [b"-"], [theirs.fileno(), *(one.fileno() for one in (nothing, output, errors or output))]
            )
        self._news.sendall(len(asked).to_bytes(4, "big") + asked)
        pid = self._hear(BEGIN_S)
        assert pid is not None, "no process began"
        self.pid = pid

    def __del__(self) -> None:
        self._news.close()

    def poll(self) -> int | None:
        if self.returncode is None:
            self.returncode = self._hear(0.0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            self.returncode = self._hear(timeout)
        if self.returncode is None:
            raise subprocess.TimeoutExpired("cloudless", timeout or 0.0)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _hear(self, timeout_s: float | None) -> int | None:
        """Return the next number that is reported for the process: first its PID, then its exit code."""
        if not select.select([self._news], [], [], timeout_s)[0]:
            return None
        told = self._news.recv(4, socket.MSG_WAITALL)
        assert len(told) == 4, "what starts processes is gone"
        return int.from_bytes(told, "big", signed=True)


def run(
    *words: str, environment: Mapping[str, str], timeout_s: float, cwd: Path = ROOT
) -> subprocess.CompletedProcess[str]:
    """Run `cloudless WORDS` to its end, as `subprocess.run` does."""
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        process = Started(list(words), environment, output, errors, cwd=cwd)
        try:
            code = process.wait(timeout_s)
        finally:
            process.kill()
        return subprocess.CompletedProcess(words, code, _read(output), _read(errors))


def run_mixed(*words: str, environment: Mapping[str, str], timeout_s: float, cwd: Path = ROOT) -> tuple[int, str]:
    """Run the same; return the exit code and all that it printed, in its order."""
    with tempfile.TemporaryFile() as output:
        process = Started(list(words), environment, output, cwd=cwd)
        try:
            return process.wait(timeout_s), _read(output)
        finally:
            process.kill()


def _read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode()


_asking: socket.socket | None = None


def _server() -> socket.socket:
    """Return the way to the process that forks, which ends when this one does."""
    global _asking
    if _asking is None:
        _asking, theirs = socket.socketpair()
        environment = os.environ | _BEFORE_GRPC
        with theirs:
            subprocess.Popen(
                [sys.executable, "-m", __name__, str(theirs.fileno())], env=environment, cwd=ROOT,
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=[theirs.fileno()],
            )  # fmt: skip
        atexit.register(_asking.close)
    return _asking


def _serve(asked: socket.socket) -> dict[str, Any]:
    """Fork for each request, and send the PID and exit code to the requester. Returns the request in each child."""
    waiting: dict[int, tuple[int, socket.socket]] = {}  # by the pidfd of a child, readable once it has ended
    polled = select.poll()
    polled.register(asked, select.POLLIN)
    while True:
        for number, _ in polled.poll():
            if number in waiting:
                polled.unregister(number)
                pid, news = waiting.pop(number)
                _tell(news, os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
                news.close()
                os.close(number)
                continue
            told, handed, _, _ = socket.recv_fds(asked, 1, 4)
            if not told:
                os._exit(0)
            news = socket.socket(fileno=handed[0])
            pid = os.fork()
            if pid == 0:
                others = [asked, *(one for _, one in waiting.values())]
                return _become(news, handed[1:], [*waiting, *(one.detach() for one in others)])
            for file in handed[1:]:
                os.close(file)
            ended = open_pidfd(pid)
            waiting[ended] = pid, news
            polled.register(ended, select.POLLIN)
            _tell(news, pid)


def _tell(news: socket.socket, number: int) -> None:
    with contextlib.suppress(OSError):  # whoever asked may have gone
        news.sendall(number.to_bytes(4, "big", signed=True))


def _become(news: socket.socket, files: list[int], others: list[int]) -> dict[str, Any]:
    """Take the files that were handed over and leave what belongs to the server; return what is wanted."""
    os.setsid()
    size = int.from_bytes(news.recv(4, socket.MSG_WAITALL), "big")
    wanted: dict[str, Any] = json.loads(news.recv(size, socket.MSG_WAITALL))
    news.close()
    for number, file in enumerate(files):
        os.dup2(file, number)
    for file in (*files, *others):
        os.close(file)
    return wanted


def _import_all() -> None:
    for package in _PACKAGES:
        paths = importlib.import_module(package).__path__
        for module in pkgutil.walk_packages(paths, f"{package}."):
            importlib.import_module(module.name)


def _end(code: object) -> NoReturn:
    """End as Python does, but for taking all modules apart: that would copy every page this process shares."""
    if code is not None and not isinstance(code, int):
        print(code, file=sys.stderr)
        code = 1
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(code or 0)


def main() -> NoReturn:
    _import_all()
    gc.collect()
    gc.freeze()  # else the first collection of each child would copy all pages
    threads = len(os.listdir("/proc/self/task"))
    assert threads == 1, f"an import has started {threads - 1} threads, which a fork would lose"
    wanted = _serve(socket.socket(fileno=int(sys.argv[1])))
    os.environ.clear()
    os.environ.update(wanted["environment"])
    os.chdir(wanted["cwd"])
    time.tzset()
    # The inherited objects remember whether the parent's files were seekable.
    sys.stdout = open(1, "w", encoding="utf-8", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False)  # noqa: SIM115
    program = importlib.import_module(wanted["module"])
    sys.argv = [str(program.__file__), *wanted["arguments"]]
    try:
        code = program.main()
    except SystemExit as ended:
        code = ended.code
    _end(code)


if __name__ == "__main__":
    main()
