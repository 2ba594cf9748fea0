"""Run the watchdog process, which enforces `stopAfter` timeouts or volume fences even if the agent hangs or is dead.

The watchdog is idle most of the time, so it runs in a bare interpreter (`python -I -S`) and does not import cloudless.
The agent sends it one JSON document per line on standard input. A document contains the time of the last coordinator
contact (`heard_s`, in seconds since boot) and the tasks that have a limit. A task receives its stop signal when
`stop_after_s` has elapsed, and is killed when its grace period has also elapsed. Both deadlines count from the last
contact, so a task that is overdue after a pause of the whole host is killed immediately::

    last contact ──── stop_after_s ────► stop signal ──── grace_s ────► SIGKILL, repeated until the task exits

A coordinator contact that occurs after `stop_after_s` has elapsed does not save a task. After the agent has exited, the
watchdog exits once none of the tasks is running or can still start.

For volume fences, a document instead contains the `deadlines` of all tasks, which replace the previous deadlines.

Process tasks are stopped through their shims (see `adapters.process`). Containers are stopped through Docker.
Each of the two has its own thread, because the disk or the engine may hang. After the grace period, a task is killed
through its cgroup (`cgroup_kill`), and a pending start of its container is blocked (`start_gates`). The main thread
does that, and never accesses a disk.
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING or __package__:
    from cloudless.adapters.watchdog import cgroup_kill, start_gates
else:
    sys.path.append(os.path.dirname(__file__))
    import cgroup_kill
    import start_gates

TICK_S = 0.25
UPDATE_DELAY_S = 0.5
"""The time allowed for an update to travel from the agent to the watchdog. A running agent stops tasks earlier."""
RETRY_S = 1.0
FORCE_MARGIN_S = 2.0
ENGINE_TIMEOUT_S = 5.0
LINGER_S = 15.0
"""How long an orphaned watchdog waits after the last task exits, because the agent may have died during a start."""
ORPHANED_MAX_S = 3600.0
"""How long an orphaned watchdog keeps trying after the last deadline."""
MCL_CURRENT = 1


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Watchdog:
    """Monitor the process tasks under `tasks_dir` and the containers that are labeled with the agent's ID."""

    def __init__(self, tasks_dir: str, engine: str, agent_id: str, ids_dir: str = "", cgroup_scope: str = "") -> None:
        self.cgroups = cgroup_kill.Cgroups(ids_dir, cgroup_scope)
        self.gates = start_gates.StartGates(ids_dir)
        self.shims = Shims(tasks_dir)
        self.containers = Containers(engine, agent_id)
        self.heard_s = 0.0
        self.tasks: dict[str, dict[str, Any]] = {}
        self.container_tasks: set[str] = set()  # tasks that are, or were, containers
        self.expired: dict[str, float] = {}  # maps each expired task to its SIGKILL deadline
        self.tentatively_expired: set[str] = set()  # tasks that have expired since the last reported contact
        self.orphaned = False
        self.busy_s = now_s()
        self.checked_at_s = 0.0

    def apply_update(self, update: dict[str, Any]) -> None:
        """Update the watchdog's state with a message from the agent. Tasks whose `stopAfter` limit elapsed before the
        reported coordinator contact are marked as expired.
        """
        if "deadlines" in update:
            self.replace_deadlines(update["deadlines"])
            return
        if update["heard_s"] > self.heard_s > 0:
            for task_id in self.tentatively_expired:  # the contact may have been in time, and only its report delayed
                del self.expired[task_id]
            self.mark_expired(update["heard_s"])
            self.tentatively_expired.clear()
        self.heard_s = update["heard_s"]
        self.tasks = update.get("tasks", self.tasks)
        self.container_tasks = {id for id in self.container_tasks if id in self.expired}
        self.container_tasks |= {id for id, task in self.tasks.items() if task["executor"] == "docker"}

    def replace_deadlines(self, deadlines: list[dict[str, Any]]) -> None:
        """Apply the deadlines of volume fences. `heard_s` stays 0, so the timeouts count from the boot."""
        self.tasks = {
            entry["task_id"]: {"stop_after_s": entry["stop_at_s"], "grace_s": entry["kill_at_s"] - entry["stop_at_s"]}
            for entry in deadlines
        }
        self.container_tasks = {entry["task_id"] for entry in deadlines if entry["executor"] == "docker"}
        self.expired.clear()
        self.tentatively_expired.clear()

    def mark_expired(self, at_s: float) -> None:
        """Mark the tasks that have exceeded their `stopAfter` timeout as expired. `at_s` is the time at which the
        timeouts are evaluated.
        """
        for task_id, task in self.tasks.items():
            if task_id not in self.expired and at_s - self.heard_s >= task["stop_after_s"]:
                self.expired[task_id] = self.heard_s + task["stop_after_s"] + task["grace_s"]
                self.tentatively_expired.add(task_id)

    def stop_expired(self) -> None:
        """Stop the tasks that have exceeded their `stopAfter` timeout. An orphaned watchdog also checks whether any
        tasks are still running.
        """
        for task_id, kill_at_s in self.expired.items():
            if now_s() >= kill_at_s:
                self.gates.close(task_id)
                self.cgroups.kill(task_id)
        if not self.orphaned:
            self.busy_s = now_s()
        if not (self.expired or self.orphaned):
            return
        known = {*self.tasks, *self.expired}
        self.shims.start_check(known, lambda: self.expired)
        if now_s() - self.checked_at_s < RETRY_S:
            return
        self.checked_at_s = now_s()
        if self.container_tasks:
            self.containers.start_check(set(self.container_tasks), lambda: self.expired)
        running = {
            task_id for task_id in known if task_id in self.containers.running or task_id not in self.shims.absent
        }
        running |= set(filter(self.gates.is_open, known))
        running |= {task_id for task_id in known - running if self.cgroups.may_have_members(task_id)}
        self.expired = {id: at_s for id, at_s in self.expired.items() if id in running or id in self.tasks}
        self.tentatively_expired &= self.expired.keys()
        if running:
            self.busy_s = now_s()

    def is_done(self, linger_s: float) -> bool:
        """Return whether the watchdog can exit because the agent has exited and no work remains."""
        is_abandoned = self.orphaned and (self.shims.is_data_deleted or is_host_halting())
        if is_abandoned and not any(map(self.cgroups.may_have_members, self.tasks)):
            return True
        last_s = max(self.expired.values(), default=0.0) if len(self.expired) == len(self.tasks) else float("inf")
        idle_s = self.checked_at_s - self.busy_s  # Only a check can show that no task is running.
        return self.orphaned and (idle_s > linger_s or now_s() - last_s > ORPHANED_MAX_S)


def is_host_halting() -> bool:
    """Return whether systemd has stopped all units, including Docker, and waits for the remaining processes."""
    with suppress(OSError), open("/proc/1/comm", "rb") as file:
        return file.read().startswith(b"systemd-shutdow")  # The kernel truncates the name.
    return False


def become_resident() -> None:
    """Load the code that a kill needs, including the kernel's modules, and keep it in memory."""
    with suppress(OSError):
        cgroup_kill.destroy_sockets(set())
    # A limit on locked memory would make later allocations fail, so the lock covers only the current pages.
    cgroup_kill.LIBC.mlockall(MCL_CURRENT)


def leave_service_cgroup() -> None:
    """Leave the agent's systemd unit, because `systemctl kill` and `systemctl freeze` affect all of its processes.

    In a system container, the root cgroup may not accept processes. The cgroup of systemd itself does.
    """
    with suppress(OSError), open("/proc/self/cgroup", "rb") as file:
        if b"/cloudless-agent.service" in file.read():
            root = cgroup_kill.CGROUP_ROOT
            for hierarchy in (root, f"{root}/unified", f"{root}/systemd"):
                if not cgroup_kill.write_control(f"{hierarchy}/cgroup.procs", "0"):
                    cgroup_kill.write_control(f"{hierarchy}/init.scope/cgroup.procs", "0")


class Shims:
    """Find and stop process tasks through their shims. `absent` contains the tasks that had none in the last check."""

    def __init__(self, tasks_dir: str) -> None:
        self.tasks_dir = tasks_dir
        self.signaled_at_s: dict[str, float] = {}
        self.absent: set[str] = set()
        self.is_data_deleted = False
        self.thread = threading.Thread()

    def start_check(self, known: set[str], get_expired: Callable[[], dict[str, float]]) -> None:
        if not self.thread.is_alive():
            self.thread = threading.Thread(target=self._check, args=(known, get_expired), daemon=True)
            with suppress(RuntimeError):  # The host may have run out of threads.
                self.thread.start()

    def _check(self, known: set[str], get_expired: Callable[[], dict[str, float]]) -> None:
        attempts = {task_id: self.find(task_id) for task_id in known}
        for task_id, running in attempts.items():
            if (kill_at_s := get_expired().get(task_id)) is not None:
                self._stop(running, kill_at_s)
        self.absent = {task_id for task_id, running in attempts.items() if not running}
        self.is_data_deleted = not os.path.isdir(os.path.dirname(self.tasks_dir))

    def _stop(self, attempts: list[tuple[str, dict[str, Any]]], kill_at_s: float) -> None:
        """Stop a process task by sending SIGTERM to its supervisor process (shim). The signal is repeated periodically
        after the task's grace period has expired.
        """
        for directory, state in attempts:
            at_s = now_s()
            signaled_at_s = self.signaled_at_s.get(directory, 0.0)
            if signaled_at_s and (at_s < kill_at_s or at_s - signaled_at_s < RETRY_S):
                continue
            self.signaled_at_s[directory] = at_s
            if at_s > kill_at_s + FORCE_MARGIN_S:
                with suppress(OSError):
                    os.killpg(state["pid"], signal.SIGKILL)
            # If the disk is full, the shim uses the grace period that it was started with.
            with suppress(OSError), open(f"{directory}/grace", "w") as file:
                file.write(f"{max(0.0, kill_at_s - at_s):.3f}")
            with suppress(OSError):
                os.kill(state["shim_pid"], signal.SIGTERM)

    def find(self, task_id: str) -> list[tuple[str, dict[str, Any]]]:
        """Find the running attempts of a process task. Return the directory and state of each attempt whose shim is
        running.
        """
        attempts = []
        with suppress(OSError):
            for name in os.listdir(f"{self.tasks_dir}/{task_id}"):
                directory = f"{self.tasks_dir}/{task_id}/{name}"
                if name.isdigit() and (state := read_state(directory)) is not None:
                    attempts.append((directory, state))
        return attempts


def read_state(directory: str) -> dict[str, Any] | None:
    """Read the state file of a task attempt, or return None if the attempt's shim process has exited."""
    try:
        with open(f"{directory}/state.json", "rb") as file:
            state: dict[str, Any] = json.loads(file.read())
        with open(f"/proc/{state['shim_pid']}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
        is_running = int(fields[19]) == state["shim_start_ticks"] and fields[0] not in (b"Z", b"X")
    except (OSError, ValueError, LookupError):
        return None
    return state if is_running else None


class Containers:
    """Find and stop the agent's containers.

    `running` contains the known tasks that had a container in the engine's last response. If the engine does not
    respond, it contains all known tasks.
    """

    def __init__(self, engine: str, agent_id: str) -> None:
        self.engine = engine
        self.agent_id = agent_id
        self.running: Collection[str] = ()
        self.signaled: set[str] = set()
        self.thread = threading.Thread()

    def start_check(self, known: set[str], get_expired: Callable[[], dict[str, float]]) -> None:
        """Start a background thread that finds the running containers of the `known` tasks and stops the containers of
        the expired tasks. The deadlines are read after Docker has responded, because a task may have resumed by then.
        """
        if not self.thread.is_alive():
            self.thread = threading.Thread(target=self._check, args=(known, get_expired), daemon=True)
            with suppress(RuntimeError):
                self.thread.start()

    def _check(self, known: set[str], get_expired: Callable[[], dict[str, float]]) -> None:
        filters = {"label": [f"cloudless.agent_id={self.agent_id}"], "status": ["running", "paused", "restarting"]}
        try:
            rows = json.loads(self._request("GET", f"/containers/json?filters={quote(json.dumps(filters))}"))
            tasks = {row["Id"]: row["Labels"]["cloudless.task"] for row in rows}
            self.running = known & set(tasks.values())
            for container, task_id in tasks.items():
                if (kill_at_s := get_expired().get(task_id)) is not None:
                    self._stop(container, kill_at_s)
        except (OSError, ValueError, LookupError):
            self.running = known

    def _stop(self, container: str, kill_at_s: float) -> None:
        if now_s() >= kill_at_s:
            self._request("POST", f"/containers/{container}/kill?signal=SIGKILL")
        elif container not in self.signaled:
            document = json.loads(self._request("GET", f"/containers/{container}/json"))
            self._request(
                "POST", f"/containers/{container}/kill?signal={document['Config'].get('StopSignal') or 'SIGTERM'}"
            )
            self.signaled.add(container)

    def _request(self, method: str, path: str) -> bytes:
        """Send a request to the Docker engine and return the response body.

        The request uses HTTP/1.0, so the body ends when the connection closes.
        """
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(ENGINE_TIMEOUT_S)
            connection.connect(self.engine)
            connection.sendall(f"{method} {path} HTTP/1.0\r\nHost: docker\r\nContent-Length: 0\r\n\r\n".encode())
            response = b""
            while chunk := connection.recv(65536):
                response += chunk
        return response.partition(b"\r\n\r\n")[2]


def quote(text: str) -> str:
    return "".join(f"%{byte:02X}" for byte in text.encode())


def main() -> None:
    """Run the watchdog until the agent has exited and no task is running."""
    received_signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
        # A signal that stops the agent or its cgroup must not disable the limits of tasks that keep running.
        signal.signal(number, lambda number, frame: received_signals.append(number))
    leave_service_cgroup()
    engine, agent_id, ids_dir, cgroup_scope, _, tasks_dir = sys.argv[1:]
    become_resident()
    watchdog = Watchdog(tasks_dir, engine, agent_id, ids_dir, cgroup_scope)
    buffer, timeout_s = b"", 0.0
    while not watchdog.is_done(RETRY_S if received_signals else LINGER_S):
        if select.select([] if watchdog.orphaned else [0], [], [], timeout_s)[0]:
            data = os.read(0, 1 << 20)
            watchdog.orphaned = not data
            *lines, buffer = (buffer + data).split(b"\n")
            for line in lines:
                watchdog.apply_update(json.loads(line))
            timeout_s = 0.0  # read all pending updates before checking the deadlines
        else:
            watchdog.mark_expired(now_s() - UPDATE_DELAY_S)
            watchdog.stop_expired()
            timeout_s = TICK_S


if __name__ == "__main__":
    main()
