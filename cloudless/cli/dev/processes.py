"""Track the processes of a dev cluster in `<state>/state.json`.

Each process is recorded with its PID, start time, boot ID and command line. A process is signaled only if all four
match, which protects against PID reuse. A lock file serializes access, because `up`, `start`, `drill` and `down` may
run concurrently.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path

from cloudless.adapters.etcd_process.pidfile import ProcessIdentity, find_orphan, identify
from cloudless.adapters.host import procfs
from cloudless.adapters.host.descriptors import open_pidfd, signal_pidfd
from cloudless.adapters.host.durable_files import write_durably
from cloudless.cli.dev.cluster_layout import AgentPlan, CoordinatorPlan, Layout, build_layout
from cloudless.errors import DataDirLocked, MemberFailed, NotFound

_POLL_S = 0.02
_EXEC_S = 2.0
_LOG_LINES = 15
_LOG_BYTES = 16 * 1024
_REAP_S = 1.0


@dataclass
class ProcessRecord:
    """The contents of `state.json`: the port offset, the etcd binary, the TLS mode and the processes by name."""

    port_offset: int = 0
    etcd_binary: str = ""
    tls: bool = False
    processes: dict[str, ProcessIdentity] = field(default_factory=dict)


class ProcessTable:
    """The processes of one dev cluster."""

    def __init__(self, layout: Layout, etcd_binary: str = "") -> None:
        self.layout = layout
        self.etcd_binary = etcd_binary
        # Child processes of this command, kept for reaping. Other commands may have started further processes.
        self._children: dict[int, subprocess.Popen[bytes]] = {}

    @classmethod
    def open(cls, state_dir: Path) -> ProcessTable:
        """Load the process table of the dev cluster in `state_dir`. Raises NotFound."""
        record = read_record(state_dir.resolve() / "state.json")
        if record is None:
            raise NotFound(
                f"no dev cluster found in {state_dir}",
                hint="start a dev cluster with `cloudless dev up`, or choose another directory with --state-dir",
            )
        return cls(build_layout(state_dir, record.port_offset, tls=record.tls), record.etcd_binary)

    def identities(self) -> dict[str, ProcessIdentity]:
        """Return the PID and other identifying attributes of each process in the dev cluster's state file, keyed by
        process name. Processes that have exited are included.
        """
        record = read_record(self.layout.record_file)
        return record.processes if record else {}

    def list_running(self) -> dict[str, ProcessIdentity]:
        """Return the recorded processes that are still running."""
        self.reap()
        return {name: process for name, process in self.identities().items() if process.is_alive()}

    def start(self, name: str) -> ProcessIdentity:
        """Start the named coordinator or agent and add it to the process table. Raises DataDirLocked if the process is
        already running.
        """
        with self._update_record() as record:
            old = record.processes.get(name)
            if old and old.is_alive():
                raise DataDirLocked(
                    f"process {name} is already running (pid {old.pid})",
                    hint=f"stop it with `{self.layout.command(f'kill {name}')}`",
                )
            record.processes[name] = self._spawn(name)
            return record.processes[name]

    def find_etcd_process(self, name: str) -> ProcessIdentity | None:
        """Return the running etcd process of coordinator `name`, even if that process has been orphaned."""
        if not isinstance(self.layout.plan(name), CoordinatorPlan):
            return None
        data_dir = self.layout.data_dir(name)
        return find_orphan(data_dir / "etcd.pid", str(data_dir / "etcd"))

    def describe_exit(self, pid: int) -> str:
        """Describe how a process exited. The exit status is available only for child processes of this command."""
        child = self._children.get(pid)
        try:
            # An exiting process loses its command line, and so appears dead, shortly before it can be reaped.
            code = child.wait(_REAP_S) if child else None
        except subprocess.TimeoutExpired:
            code = None
        if code is None:
            return "exited"
        return f"killed by {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"

    def build_startup_error(self, name: str, pid: int) -> MemberFailed:
        return MemberFailed(
            f"process {name} exited during startup ({self.describe_exit(pid)}):\n{self.read_log_tail(name)}",
            hint=f"see the full log in {self.layout.log_file(name)}, fix the cause and try again",
        )

    def read_log_tail(self, name: str) -> str:
        path = self.layout.log_file(name)
        try:
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - _LOG_BYTES))
                lines = file.read().decode(errors="replace").splitlines()[-_LOG_LINES:]
        except OSError:
            lines = []
        return "\n".join(f"  | {line}" for line in lines or ["(its log is empty)"])

    def _spawn(self, name: str) -> ProcessIdentity:
        log_file = self.layout.log_file(name)
        log_file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if os.geteuid() == 0 and isinstance(self.layout.plan(name), AgentPlan):
            # Tasks run as separate users and must be able to traverse to their directories, but nothing else.
            for directory in (self.layout.state_dir, log_file.parent):
                directory.chmod(0o711)
        environment = self.layout.environment(name, os.environ, self.etcd_binary)
        with log_file.open("ab") as log:
            log_file.chmod(0o600)
            child = subprocess.Popen(
                self.layout.argv(name),
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                close_fds=True,
                cwd=self.layout.state_dir,
            )
        self._children[child.pid] = child
        process = _identify_started(child)
        if process is None:
            raise self.build_startup_error(name, child.pid)
        return process

    def reap(self) -> None:
        """Reap child processes that have exited, so that they do not remain zombies."""
        for child in self._children.values():
            child.poll()

    @contextmanager
    def _update_record(self) -> Iterator[ProcessRecord]:
        self.layout.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (self.layout.state_dir / "state.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            record = read_record(self.layout.record_file) or ProcessRecord(
                self.layout.port_offset, self.etcd_binary, self.layout.tls
            )
            yield record
            document = asdict(record) | {
                "processes": {name: asdict(process) for name, process in record.processes.items()}
            }
            write_durably(self.layout.record_file, json.dumps(document, indent=1))


def _identify_started(child: subprocess.Popen[bytes]) -> ProcessIdentity | None:
    """Return the PID and other identifying attributes of a newly started child process, or None if the process exited
    immediately.

    The kernel exposes the command line only after exec has completed, so this function polls.
    """
    deadline_s = time.monotonic() + _EXEC_S
    while child.poll() is None and time.monotonic() < deadline_s:
        if process := identify(child.pid):
            return process
        time.sleep(0.001)
    return None


def read_record(path: Path) -> ProcessRecord | None:
    """Read the state file that lists the processes of a dev cluster. Return None if the file is missing or invalid."""
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
        processes = {
            name: ProcessIdentity(process["pid"], process["start_ticks"], process["boot_id"], tuple(process["argv"]))
            for name, process in document["processes"].items()
        }
        return ProcessRecord(
            int(document["port_offset"]), str(document["etcd_binary"]), document.get("tls") is True, processes
        )
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return None


def send(process: ProcessIdentity, number: signal.Signals) -> bool:
    """Send a signal to a process, unless its PID has been reused by another process. Return False if the process no
    longer exists.
    """
    try:
        handle = open_pidfd(process.pid)
    except ProcessLookupError:
        return False
    try:
        # The pidfd pins the process, so the identity check cannot race with PID reuse.
        if not process.is_alive():
            return False
        signal_pidfd(handle, number)
        return True
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)


def wait_for_exit(
    table: ProcessTable, processes: dict[str, ProcessIdentity], timeout_s: float
) -> dict[str, ProcessIdentity]:
    """Wait up to `timeout_s` for the given processes to exit. Return the processes that are still running."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        table.reap()
        remaining = {name: process for name, process in processes.items() if process.is_alive()}
        if not remaining or time.monotonic() >= deadline_s:
            return remaining
        time.sleep(_POLL_S)


def rss_mb(pid: int) -> float:
    """Return the resident memory of a process in MiB, or 0 if the process no longer exists."""
    try:
        for line in Path(f"/proc/{pid}/status").read_text(encoding="ascii", errors="replace").splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) / 1024
    except OSError:
        pass
    return 0.0


def ticks(pid: int) -> int | None:
    """Return the start time of process `pid` in clock ticks, or None if the process is missing or not visible.

    The PID and start time together identify a process uniquely.
    """
    try:
        return procfs.start_ticks(pid)
    except OSError:
        return None
