"""The shim is a small supervisor process that runs the command of one task attempt.

The shim outlives the agent, so the command keeps running during an agent restart and its exit code is not lost. It runs
in a bare interpreter (`python -I -S`), does not import cloudless, and uses only built-in modules, because every task on
a node pays for the shim's memory. The agent compiles this file and its two companion modules once and sends the code to
each shim, which saves 1.3 MB per shim.

::

    agent ──memfd (stdin): the spec─────► shim ──fork, exec──► command and its descendants
          ◄──pipe (stdout): "started"───       ◄── output ──────► stdout.log, stderr.log (rotated)
          ──SIGTERM: stop the command───►      ──► state.json, then exit.json

The shim is the subreaper of all descendants of the command, so no process escapes by forking twice. The command
receives SIGKILL if the shim dies (PR_SET_PDEATHSIG, which the kernel clears for a setuid program).

To stop a task, the shim sends the stop signal to the command or, depending on `killMode`, to its whole process group.
After the grace period, it sends SIGKILL to the group and to every descendant that has left the group. Processes that
remain after the command exits are stopped in the same way, within the remaining grace period.

The command joins the task's cgroup and is confined (see `sandbox_setup.py`) between fork and exec. The shim itself is
not confined. When all processes have exited, the shim writes `exit.json` into space that it reserved at the start, so
the exit code survives a full disk. Output that cannot be written is dropped, so a full disk never blocks the command.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found] # `signal` imports enum, which takes 0.5 MB
import errno
import os
import select
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    # These modules run before this module, in the same scope.
    from cloudless.adapters.process.shim_file_mounts import Covers, call_libc
    from cloudless.adapters.process.shim_output import Output, write_all

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
EXIT_FILE_BYTES = 512
EXIT_WRITE_TRIES_MAX = 600
DRAIN_CHUNKS_MAX = 64
LEFTOVER_POLL_S = 0.05
COVER_RETRY_MS = 100


def reset_oom_score() -> None:
    """Remove the protection from the OOM killer that this process has inherited from the agent."""
    try:
        with open("/proc/self/oom_score_adj", "r+b", buffering=0) as file:
            if file.read().startswith(b"-"):
                file.seek(0)
                file.write(b"0")
    except OSError:  # /proc is missing or read-only, which must not prevent the command from starting
        return


def prctl(option: int, argument: int) -> None:
    call_libc("prctl", option, argument, 0, 0, 0)


def stat_fields(pid: int | str) -> list[bytes] | None:
    """Return the fields of /proc/<pid>/stat after the program name, or None if the process does not exist."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            return file.read().rpartition(b")")[2].split()
    except OSError:
        return None


def start_ticks(pid: int) -> int:
    fields = stat_fields(pid)
    return int(fields[19]) if fields else 0


def children(pid: int) -> list[int]:
    try:
        with open(f"/proc/{pid}/task/{pid}/children", "rb") as file:
            pids = [int(word) for word in file.read().split()]
    except FileNotFoundError:
        # The kernel lacks CONFIG_PROC_CHILDREN, or the process has exited.
        pids = [int(name) for name in os.listdir("/proc") if name.isdigit() and parent(name) == pid]
    except OSError:
        pids = []
    return pids


def parent(pid: int | str) -> int:
    fields = stat_fields(pid)
    return int(fields[1]) if fields else 0


def group(pid: int) -> int:
    fields = stat_fields(pid)
    return int(fields[2]) if fields else 0


def descendants(pid: int) -> list[int]:
    """Return the PIDs of all descendants of `pid`, with parents before their children."""
    pids, pending = [], children(pid)
    while pending:
        child = pending.pop()
        pids.append(child)
        pending.extend(children(child))
    return pids


def kill(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except OSError:
        return


def replace_durably(directory: str, name: str, text: str) -> None:
    """Atomically replace a file by writing, syncing and renaming a temporary file."""
    temporary = f"{directory}/.{name}.tmp"
    handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        write_all(handle, text.encode())
        os.fsync(handle)
    finally:
        os.close(handle)
    os.rename(temporary, f"{directory}/{name}")


class Shim:
    """Supervise one task attempt, from the fork until the last descendant exits."""

    def __init__(self, spec: dict[str, Any]) -> None:
        self.spec = spec
        self.directory = spec["directory"]
        self.child = 0
        self.status: int | None = None
        self.kill_at_s: float | None = None
        self.stop_requested = False
        self.leftovers_signaled = False
        self.outputs: list[Output] = []
        self.covers = Covers({})
        self.exit_handle = -1
        self.stage = ""
        self.oom_kills_before = 0
        self.started_at_s = 0.0
        self.started_at_ms = 0

    # --- starting ---

    def start(self) -> None:
        """Start the task's command as a child process of the shim.

        Raises OSError on failure. `stage` then holds the name of the failed step, or "" if the exec itself failed.
        """
        self.oom_kills_before = self.count_oom_kills()
        prctl(PR_SET_CHILD_SUBREAPER, 1)
        self.stage = "the task's resolv.conf"
        self.covers = Covers(self.spec["covers"])
        self.stage = ""
        self.reserve_exit_file()
        for name in ("stdout", "stderr"):
            read_end, write_end = os.pipe()
            path = f"{self.directory}/{name}.log"
            self.outputs.append(Output(read_end, write_end, path, self.spec["log_bytes_max"]))
        go_read, go_write = os.pipe()
        error_read, error_write = os.pipe()
        self.started_at_s = time.clock_gettime(time.CLOCK_BOOTTIME)
        self.started_at_ms = time.time_ns() // 1_000_000
        shim = os.getpid()
        self.child = os.fork()
        if self.child == 0:
            os.close(go_write)
            os.close(error_read)
            self.exec_command(shim, go_read, error_write)
        for handle in (go_read, error_write, *(output.write_end for output in self.outputs)):
            os.close(handle)
        try:
            self.write_state()
            os.write(go_write, b"g")
        finally:
            # If the pipe is closed without the go-ahead byte, the child exits.
            os.close(go_write)
        failure = os.read(error_read, 256).decode()
        os.close(error_read)
        if failure:
            os.waitpid(self.child, 0)
            number, self.stage = failure.split(" ", 1)
            raise OSError(int(number), os.strerror(int(number)))

    def exec_command(self, shim: int, go_read: int, error_write: int) -> None:
        """Execute the task's command in the child process. Execution waits until the shim has written the state file.
        Runs in the child and never returns.
        """
        try:
            os.setpgid(0, 0)
            prctl(PR_SET_PDEATHSIG, _signal.SIGKILL)
            if os.getppid() != shim or os.read(go_read, 1) != b"g":
                os._exit(127)
            null = os.open("/dev/null", os.O_RDONLY)
            for target, handle in enumerate((null, self.outputs[0].write_end, self.outputs[1].write_end)):
                os.dup2(handle, target, inheritable=True)
            # Python ignores these two; an ignored signal stays ignored across exec.
            _signal.signal(_signal.SIGPIPE, _signal.SIG_DFL)
            _signal.signal(_signal.SIGXFSZ, _signal.SIG_DFL)
            os.umask(0o022)
            reset_oom_score()
            self.confine()
            # Set this again, because changing the user or capabilities clears it.
            prctl(PR_SET_PDEATHSIG, _signal.SIGKILL)
            if os.getppid() != shim:
                os._exit(127)
            os.execve(self.spec["executable"], self.spec["argv"], self.spec["env"])
        except OSError as error:
            self.report_error(error_write, error.errno or errno.EIO)
        except ValueError:  # a NUL byte in an argument
            self.report_error(error_write, errno.EINVAL)
        except MemoryError:  # the task's memory limit is too low even to start the command
            self.report_error(error_write, errno.ENOMEM)
        except Exception:  # always report the failure, because a silent exit would look like a successful exec
            self.report_error(error_write, errno.EIO)
            raise
        finally:
            os._exit(127)

    def confine(self) -> None:
        """Apply the task's open file limit, cgroups, security context and working directory. Runs in the child."""
        if self.spec["open_files"]:
            self.stage = "the open file limit"
            import resource

            _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (self.spec["open_files"], hard))
        confinement = self.spec["confinement"]
        scope: dict[str, Any] = {"__name__": "cloudless_confine", "prctl": prctl}
        if confinement:
            self.stage = "the task's security context"
            # Run this before joining the cgroup, so that its memory is not charged to the command.
            for code in confinement["codes"]:
                exec(code, scope)
        self.stage = "the task's cgroup"
        for procs_file in self.spec["entrances"]:
            handle = os.open(procs_file, os.O_WRONLY)
            os.write(handle, b"0")
            os.close(handle)
        self.stage = "the task's directory"
        if confinement:
            scope["confine"](confinement, self.spec["work"], self.set_stage)
        else:
            os.chdir(self.spec["work"])
        if self.spec["working_dir"]:
            self.stage = "workingDir"
            # Do this as the task's user, so that the command cannot start below a directory that it cannot access.
            os.chdir(self.spec["working_dir"])
        self.stage = ""

    def set_stage(self, stage: str) -> None:
        """Record the current setup step for use in error reports."""
        self.stage = stage

    def report_error(self, handle: int, number: int) -> None:
        os.write(handle, f"{number} {self.stage}".encode())

    def count_oom_kills(self) -> int:
        """Return the number of OOM kills in the task's cgroup."""
        try:
            with open(self.spec["deaths_file"]) as file:
                return sum(int(line.split()[1]) for line in file if line.startswith("oom_kill "))
        except (OSError, ValueError):
            return 0

    def reserve_exit_file(self) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        self.exit_handle = os.open(f"{self.directory}/.exit.json.tmp", flags, 0o600)
        write_all(self.exit_handle, b" " * EXIT_FILE_BYTES)
        os.fsync(self.exit_handle)

    def write_state(self) -> None:
        with open("/proc/sys/kernel/random/boot_id") as file:
            boot_id = file.read().strip()
        text = (
            f'{{{self.spec["identity"]}, "boot_id": "{boot_id}", "shim_pid": {os.getpid()}, '
            f'"shim_start_ticks": {start_ticks(os.getpid())}, "pid": {self.child}, '
            f'"start_ticks": {start_ticks(self.child)}, "started_at_ms": {self.started_at_ms}, '
            f'"started_boottime_s": {self.started_at_s:.3f}}}\n'
        )
        replace_durably(self.directory, "state.json", text)

    # --- running and stopping ---

    def run(self, wakeup: int) -> None:
        """Supervise the task's command until it and all of its descendants have exited. This loop copies the output to
        the logs and handles signals.
        """
        poll = select.poll()
        poll.register(wakeup, select.POLLIN)
        for output in self.outputs:
            poll.register(output.pipe, select.POLLIN)
        if self.covers.sources:
            poll.register(self.covers.changes, select.POLLPRI)
        while True:
            self.reap()
            if self.covers.lacking:
                self.covers.put_on()
            if self.status is not None and not self.stop_leftovers():
                return
            for handle, _ in poll.poll(self.wait_ms()):
                if handle == wakeup:
                    os.read(wakeup, 512)
                    continue
                if handle == self.covers.changes:
                    self.covers.put_on()
                    continue
                output = next(output for output in self.outputs if output.pipe == handle)
                output.copy()
                if output.pipe < 0:
                    poll.unregister(handle)
            if self.stop_requested:
                self.stop_requested = False
                self.start_shutdown()
            if self.kill_at_s is not None and time.monotonic() >= self.kill_at_s:
                self.kill_all()

    def wait_ms(self) -> int | None:
        if self.status is not None:
            return int(LEFTOVER_POLL_S * 1000)
        if self.kill_at_s is None:
            return COVER_RETRY_MS if self.covers.lacking else None
        return max(1, int((self.kill_at_s - time.monotonic()) * 1000))

    def reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            if pid == self.child:
                self.status = status

    def start_shutdown(self) -> None:
        """Send the stop signal and set the deadline for SIGKILL. On repeated calls, the earliest deadline applies."""
        kill_at_s = time.monotonic() + self.grace_s()
        self.kill_at_s = kill_at_s if self.kill_at_s is None else min(self.kill_at_s, kill_at_s)
        if self.spec["command_first"] and self.status is None:
            # Signal only the command, because it may need its workers in order to shut down cleanly.
            kill(self.child, self.spec["stop_signal"])
        else:
            self.signal_group(self.spec["stop_signal"])

    def grace_s(self) -> float:
        """Return the task's stop grace period in seconds. A value in the agent's stop request overrides the value in
        the initial spec.
        """
        try:
            with open(f"{self.directory}/grace") as file:
                return float(file.read())
        except (OSError, ValueError):
            return float(self.spec["grace_s"])

    def signal_group(self, number: int) -> None:
        """Send a signal to the command's process group.

        Once the command is reaped, its group ID may be reused, so only descendants of the shim are signaled.
        """
        if self.status is None:
            try:
                os.killpg(self.child, number)
            except OSError:
                kill(self.child, number)
            return
        for pid in descendants(os.getpid()):
            if group(pid) == self.child:
                kill(pid, number)

    def stop_leftovers(self) -> bool:
        """Stop any child processes that are still running after the task's command has exited. Return whether any of
        these processes still exist.
        """
        remaining = descendants(os.getpid())
        if not remaining:
            return False
        if self.kill_at_s is None or (self.spec["command_first"] and not self.leftovers_signaled):
            self.leftovers_signaled = True
            self.start_shutdown()
        if not any(group(pid) == self.child for pid in remaining):
            self.kill_all()
        return True

    def kill_all(self) -> None:
        """Send SIGKILL to the command's process group and to all descendants of the shim. Orphans are reparented to the
        shim, so none can escape.
        """
        self.signal_group(_signal.SIGKILL)
        for pid in descendants(os.getpid()):
            kill(pid, _signal.SIGKILL)
        # Repeat soon, in case a process has forked in the meantime.
        self.kill_at_s = time.monotonic() + LEFTOVER_POLL_S

    def describe_exit(self, number: int) -> str:
        """Return a message that explains that the task ran out of memory, or "" if no OOM kill occurred. `number` is
        the signal that killed the command.
        """
        if self.count_oom_kills() <= self.oom_kills_before:
            return ""
        limit_mb = self.spec["memory_limit_mb"]
        limit = f" (limit {limit_mb} MB)" if limit_mb else ""
        if number == _signal.SIGKILL:
            return f"the task was killed because it ran out of memory{limit}"
        return f"the task exited after one of its processes ran out of memory and was killed{limit}"

    def write_exit(self, status: int) -> None:
        """Write the exit status to exit.json.

        Failed writes are retried for a while, because the agent may be down for a long time.
        """
        for output in self.outputs:
            for _ in range(DRAIN_CHUNKS_MAX):
                if output.pipe < 0 or not output.copy():
                    break
        signaled = os.WIFSIGNALED(status)
        code = -1 if signaled else os.WEXITSTATUS(status)
        number = os.WTERMSIG(status) if signaled else 0
        ran_s = time.clock_gettime(time.CLOCK_BOOTTIME) - self.started_at_s
        message = self.describe_exit(number)
        reason_code = "out-of-memory" if message else ""
        text = (
            f'{{"exit_code": {code}, "signal": {number}, "message": "{message}", "reason_code": "{reason_code}", '
            f'"finished_at_ms": {time.time_ns() // 1_000_000}, "ran_s": {ran_s:.3f}}}'
        )
        for _ in range(EXIT_WRITE_TRIES_MAX):
            try:
                os.pwrite(self.exit_handle, text.encode().ljust(EXIT_FILE_BYTES), 0)
                os.fsync(self.exit_handle)
                os.rename(f"{self.directory}/.exit.json.tmp", f"{self.directory}/exit.json")
                return
            except FileNotFoundError:
                # The task was removed while the shim was still running.
                return
            except OSError:
                self.publish_exit_status(code, number)
                time.sleep(1)

    def publish_exit_status(self, code: int, number: int) -> None:
        """Write the command's exit status into the shim's process name.

        Otherwise the agent would consider the attempt to be running while exit.json cannot be written. See `Attempt`.
        """
        try:
            with open("/proc/self/comm", "w") as file:
                file.write(f"ended {code} {number}")
        except OSError:
            return


def reply_to_agent(text: str) -> None:
    """Report to the agent whether the task's command started. Nothing is reported if the agent has exited."""
    try:  # noqa: SIM105 (contextlib is not worth its memory here)
        os.write(1, text.encode())
    except OSError:
        pass
    null = os.open("/dev/null", os.O_RDWR)
    os.dup2(null, 1)
    os.dup2(null, 0)
    os.close(null)


def main(spec: dict[str, Any]) -> None:
    """Run a task's command until it exits, then write the exit status to exit.json. `spec` contains the command and its
    settings.
    """
    # The lock indicates that the attempt's shim is running, so the command must not inherit it.
    for lock in (spec["lock"], *spec["volume_locks"]):
        os.set_inheritable(lock, False)
    wakeup, wakeup_write = os.pipe()
    os.set_blocking(wakeup_write, False)
    os.set_blocking(wakeup, False)
    _signal.set_wakeup_fd(wakeup_write, warn_on_full_buffer=False)
    shim = Shim(spec)

    def on_stop(number: int, frame: object) -> None:
        shim.stop_requested = True

    _signal.signal(_signal.SIGTERM, on_stop)
    _signal.signal(_signal.SIGCHLD, lambda number, frame: None)
    for ignored in (_signal.SIGHUP, _signal.SIGINT):
        _signal.signal(ignored, on_stop)
    try:
        shim.start()
    except OSError as error:
        reply_to_agent(f"failed {error.errno or errno.EIO} {shim.stage}\n")
        return
    reply_to_agent(f"started {shim.child}\n")
    # The spec contains the task's environment. Drop it so that the shim does not keep secrets.
    spec["env"] = spec["argv"] = spec["confinement"] = None
    shim.run(wakeup)
    if shim.status is not None:
        shim.write_exit(shim.status)
