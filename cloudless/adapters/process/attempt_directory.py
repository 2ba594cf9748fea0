"""Read and write the state directory of a task attempt.

::

    <root>/<task id>/home, tmp, volumes/  shared by the task's attempts
    <root>/<task id>/<attempt>/lock       held (flock) by the shim while it runs
                               state.json process identity: PID, start time and boot ID
                               exit.json  exit status; written last
                               stdout.log stdout.log.1 stderr.log stderr.log.1 grace shim.log

If a disk error prevents the shim from writing exit.json, the shim keeps retrying. In the meantime, it sets its process
name to "ended CODE SIGNAL".

The agent acquires the lock before it spawns the shim, and the shim inherits the lock. An agent crash between these
steps can therefore be detected later: if a directory is not locked and has no state file, its attempt never started.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import signal
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cloudless.adapters.host import procfs
from cloudless.adapters.process.cgroups import TaskGroup
from cloudless.core.model import Instance
from cloudless.core.record_migration import infer_status_code
from cloudless.core.tasks.environment import TASK_ID_VARIABLE


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """The content of state.json, which identifies the shim and command processes even if their PIDs are reused."""

    boot_id: str
    shim_pid: int
    shim_start_ticks: int
    pid: int
    start_ticks: int
    started_at_ms: int
    started_boottime_s: float
    ports: Mapping[str, int] = field(default_factory=dict)

    def is_command_running(self) -> bool:
        """Return whether the recorded command process is still running."""
        return procfs.boot_id() == self.boot_id and procfs.start_ticks(self.pid) == self.start_ticks

    def is_shim_running(self) -> bool:
        """Return whether the recorded shim process is still running."""
        return procfs.boot_id() == self.boot_id and procfs.start_ticks(self.shim_pid) == self.shim_start_ticks


def no_group(task_id: str) -> TaskGroup:
    """Return a placeholder `TaskGroup` that contains no cgroups, for a task that runs without cgroups."""
    return TaskGroup({})


@dataclass(frozen=True, slots=True)
class Attempt:
    """The state directory of one task attempt.

    The methods do blocking file I/O, so call them outside of the event loop. A read failure, such as a disk error or
    the open file limit, raises OSError. It is never treated as a missing file, because a running attempt would then be
    abandoned. `find_group` returns the cgroups of the task.
    """

    path: Path
    task_id: str
    number: int
    find_group: Callable[[str], TaskGroup] = field(default=no_group, compare=False, repr=False)

    def create(self) -> int:
        """Create the attempt directory, lock it, and return the file descriptor of the lock.

        Raises FileExistsError if the attempt already exists.
        """
        task_dir = self.path.parent
        for directory in (task_dir.parent, task_dir, task_dir / "home", task_dir / "tmp"):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path.mkdir(mode=0o700)
        lock = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        # Do not use LOCK_NB, because `is_locked` may be testing the lock at this moment.
        fcntl.flock(lock, fcntl.LOCK_EX)
        return lock

    def is_locked(self) -> bool:
        """Return whether the attempt directory is locked. The lock is held by a shim, or by an agent that is about to
        spawn the shim.
        """
        try:
            lock = os.open(self.path / "lock", os.O_RDWR | os.O_CLOEXEC)
        except FileNotFoundError:
            return False
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        finally:
            os.close(lock)
        return False

    def read_state(self) -> State | None:
        document = _read_json(self.path / "state.json")
        try:
            return State(**{name: document[name] for name in State.__dataclass_fields__}) if document else None
        except KeyError:
            return None

    def find(self) -> Instance | None:
        """Return the current state of the attempt, or None if it has not started.

        If the shim died without writing exit.json, the exit code is lost. In that case the remaining processes are
        killed and the outcome is recorded, so that later calls return the same result.
        """
        state = self.read_state()
        if state is None:
            return None
        ended = self._read_exit(state)
        if ended is None and state.is_shim_running():
            if (name_parts := procfs.name_of(state.shim_pid).split())[:1] == ["ended"] and len(name_parts) == 3:
                # The shim cannot write exit.json, so it reports the exit status in its process name.
                return self._instance(state, running=False, exit_code=int(name_parts[1]), signal=int(name_parts[2]))
            ran_s = max(0.0, time.clock_gettime(time.CLOCK_BOOTTIME) - state.started_boottime_s)
            return self._instance(state, running=True, ran_s=ran_s)
        # The shim may have exited between the two checks.
        return ended or self._read_exit(state) or self._record_lost(state)

    def wipe(self) -> None:
        """Delete the directory of a task attempt that never ran."""
        shutil.rmtree(self.path, ignore_errors=True)

    def _read_exit(self, state: State) -> Instance | None:
        exit_status = _read_json(self.path / "exit.json")
        if not exit_status:
            return None
        message = str(exit_status.get("message", ""))
        return self._instance(
            state,
            running=False,
            exit_code=int(exit_status.get("exit_code", -1)),
            signal=int(exit_status.get("signal", 0)),
            finished_at_ms=int(exit_status.get("finished_at_ms", 0)),
            ran_s=float(exit_status.get("ran_s", 0.0)),
            message=message,
            interrupted=bool(exit_status.get("interrupted")),
            # A shim outlives upgrades, and may write no code.
            reason_code=str(exit_status.get("reason_code") or infer_status_code(message)),
        )

    def _record_lost(self, state: State) -> Instance:
        rebooted = procfs.boot_id() != state.boot_id
        # A later attempt has already killed the leftovers, and its own processes carry the same markers.
        if not rebooted and attempt_numbers(self.path.parent)[-1:] == [self.number]:
            self.find_group(self.task_id).kill_all()
            kill_leftovers(self.task_id, state)
        exit_status = {
            "exit_code": -1,
            "signal": int(signal.SIGKILL),
            "finished_at_ms": time.time_ns() // 1_000_000,
            "ran_s": 0.0 if rebooted else time.clock_gettime(time.CLOCK_BOOTTIME) - state.started_boottime_s,
            "interrupted": rebooted,
            "message": "the task was terminated by a reboot of the node"
            if rebooted
            else "the task's supervisor process was killed",
        }
        temporary = self.path / ".exit.json.lost"
        try:
            temporary.write_text(json.dumps(exit_status), encoding="utf-8")
            temporary.replace(self.path / "exit.json")
        except OSError:
            # The disk is read-only or full. The next call reaches the same result.
            pass
        fields = {name: exit_status[name] for name in ("exit_code", "signal", "finished_at_ms", "ran_s", "message")}
        return self._instance(state, running=False, **fields)

    def _instance(self, state: State, *, running: bool, **fields: Any) -> Instance:
        return Instance(
            task_id=self.task_id,
            attempt=self.number,
            running=running,
            pid=state.pid if running else 0,
            started_at_ms=state.started_at_ms,
            ports=dict(state.ports),
            **fields,
        )


def attempt_numbers(task_dir: Path) -> list[int]:
    """List the numbers of a task's attempts that are stored on disk, in ascending order."""
    try:
        return sorted(int(entry) for entry in os.listdir(task_dir) if entry.isdigit())
    except (FileNotFoundError, NotADirectoryError):
        return []


def kill_leftovers(task_id: str, state: State) -> None:
    """Kill the orphaned processes of a task whose shim was killed. The processes are identified by the task ID in their
    environment.

    The command dies with the shim, but its children do not. Unrelated processes are never affected, because the task ID
    is unique and processes older than the shim are ignored. A process that has cleared its environment can only be
    found through the task's cgroup.
    """
    procfs.kill_by_environment(f"{TASK_ID_VARIABLE}={task_id}\0", since_ticks=state.shim_start_ticks)


def _read_json(path: Path) -> dict[str, Any] | None:
    try:
        document = json.loads(path.read_bytes())
    except (FileNotFoundError, IsADirectoryError, ValueError):
        return None
    return document if isinstance(document, dict) else None
