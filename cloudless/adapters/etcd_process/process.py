"""Send signals to an etcd process and detect its exit. The process is either a child process or was started by an
earlier coordinator.

Both operations use a pidfd. A pidfd becomes readable when the process exits, even if it is not a child, and a signal
sent through it cannot reach another process that reuses the PID. The exit code is available only for child processes.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.etcd_process.pidfile import ProcessIdentity, find_orphan
from cloudless.adapters.host.descriptors import open_pidfd, signal_pidfd

_INHERITED_VARIABLES = ("PATH", "TZ", "LANG")
ORPHAN_GRACE_S = 5.0


class EtcdProcess:
    """A handle to a running etcd process.

    Create it inside the event loop with `spawn` or `adopt`, and call `close` when it is no longer needed.
    """

    def __init__(self, pid: int, pidfd: int, child: subprocess.Popen[bytes] | None) -> None:
        self.pid = pid
        self.adopted = child is None
        self.started_at_s = time.monotonic()
        self._child = child
        self._pidfd = pidfd
        self._open = True
        self._ended = asyncio.Event()
        asyncio.get_running_loop().add_reader(pidfd, self._on_exit)

    @classmethod
    def spawn(cls, argv: list[str], environment: dict[str, str], log_file: Path) -> EtcdProcess:
        """Start etcd as a child process in a new session. The separate session prevents Ctrl-C in the coordinator's
        terminal from reaching etcd.

        Output is appended to `log_file`. The process keeps running if the coordinator is killed.
        """
        with log_file.open("ab") as log:
            child = subprocess.Popen(
                argv,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                close_fds=True,
                cwd="/",
            )
        return cls(child.pid, open_pidfd(child.pid), child)

    @classmethod
    def adopt(cls, identity: ProcessIdentity) -> EtcdProcess | None:
        """Adopt an etcd process that an earlier coordinator started. Return None if the process has already exited."""
        try:
            pidfd = open_pidfd(identity.pid)
        except ProcessLookupError:
            return None
        # The pidfd now pins the process. Check that the PID was not reused before it was opened.
        if not identity.is_alive():
            os.close(pidfd)
            return None
        return cls(identity.pid, pidfd, None)

    @property
    def ended(self) -> bool:
        return self._ended.is_set()

    @property
    def ran_s(self) -> float:
        """Return the seconds since the process was started or adopted."""
        return time.monotonic() - self.started_at_s

    @property
    def exit_text(self) -> str:
        """Return a message that describes how etcd exited, such as "exit code 1". The exit code of an adopted process
        is not available.
        """
        code = self._child.returncode if self._child else None
        if code is None:
            return (
                ("the exit code is unknown because etcd was started by a previous coordinator process")
                if self.adopted
                else "running"
            )
        return f"killed by {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"

    async def wait_for_exit(self) -> None:
        await self._ended.wait()

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the etcd process. Do nothing if the process has exited."""
        if self._open and not self.ended:
            try:
                signal_pidfd(self._pidfd, number)
            except ProcessLookupError:
                return

    async def end(self, grace_s: float) -> None:
        """Stop the etcd process and wait for it to exit. Send SIGTERM first, and SIGKILL after `grace_s` seconds.

        A process that was suspended with SIGSTOP cannot handle SIGTERM, but SIGKILL still terminates it.
        """
        self.send(signal.SIGTERM)
        try:
            async with asyncio.timeout(grace_s):
                await self.wait_for_exit()
        except TimeoutError:
            self.send(signal.SIGKILL)
            await self.wait_for_exit()

    def close(self) -> None:
        """Close the process handle and leave etcd running."""
        if self._open:
            self._open = False
            asyncio.get_running_loop().remove_reader(self._pidfd)
            os.close(self._pidfd)

    def _on_exit(self) -> None:
        asyncio.get_running_loop().remove_reader(self._pidfd)
        if self._child:
            self._child.wait()
        else:  # an adopted process is still a child if the coordinator has re-executed itself
            with suppress(ChildProcessError):
                os.waitpid(self.pid, os.WNOHANG)
        self._ended.set()


async def stop_orphan(pidfile: Path, data_dir: str, grace_s: float = ORPHAN_GRACE_S) -> bool:
    """Stop the etcd process that an earlier coordinator left running on `data_dir`.

    Return whether such a process existed. The caller must hold the directory lock.
    """
    orphan = find_orphan(pidfile, data_dir)
    process = EtcdProcess.adopt(orphan) if orphan else None
    if process is None:
        return False
    try:
        await process.end(grace_s)
    finally:
        process.close()
    pidfile.unlink(missing_ok=True)
    return True


def build_environment(memory_limit_bytes: int) -> dict[str, str]:
    """Build the environment variables for the etcd process. The environment is minimal and sets a soft memory limit.

    Secrets, proxy settings and ETCD_* variables are not inherited. etcd would interpret every ETCD_* variable as a
    flag. The memory limit makes Go collect garbage earlier, and never causes an allocation to fail.
    """
    inherited = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return {**inherited, "GOMEMLIMIT": f"{memory_limit_bytes // 1024**2}MiB"}
