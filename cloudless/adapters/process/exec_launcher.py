"""Run additional commands inside running process tasks, like `docker exec`. The launcher also cleans up every process
that these commands start.

Each agent has one small launcher process, which starts with the first exec command and exits with the agent. It runs in
a bare interpreter (`python -I -S`) and does not import cloudless::

    agent ──"ID" with open files: spec, streams────► launcher ──fork, enter, exec──► command and its descendants
          ──"ID" alone: kill the command───────────►
          ◄──"ID STATUS": all processes have exited─

The specification is a marshaled dictionary in a memfd. It contains argv, env, cwd, the marker, a terminal flag, and the
PID and start time of the task's process. Before a child executes the command, it adopts the cgroups, namespaces, user,
limits and privileges of that process. If that fails, the child overwrites the specification with the error, which the
agent then reads.

The launcher is the subreaper of all processes that it starts. When a command exits or is canceled, the launcher kills
its descendants, its session, and every process that has its marker in the environment. When the agent closes the
socket, all commands are killed. Each command receives SIGKILL if the launcher dies.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import marshal
import os
import resource
import select
import signal
import socket
import stat
import sys
import termios
from typing import Any

PR_SET_PDEATHSIG = 1
PR_SET_KEEPCAPS = 8
PR_CAPBSET_READ = 23
PR_CAPBSET_DROP = 24
PR_SET_CHILD_SUBREAPER = 36
PR_SET_NO_NEW_PRIVS = 38
PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE = 47, 2
CAPABILITY_VERSION = 0x20080522
CAPABILITIES_MAX = 64
LIBRARY = ctypes.CDLL(None, use_errno=True)
LIMITS = {
    "Max cpu time": resource.RLIMIT_CPU,
    "Max file size": resource.RLIMIT_FSIZE,
    "Max data size": resource.RLIMIT_DATA,
    "Max stack size": resource.RLIMIT_STACK,
    "Max core file size": resource.RLIMIT_CORE,
    "Max resident set": resource.RLIMIT_RSS,
    "Max processes": resource.RLIMIT_NPROC,
    "Max open files": resource.RLIMIT_NOFILE,
    "Max locked memory": resource.RLIMIT_MEMLOCK,
    "Max address space": resource.RLIMIT_AS,
    "Max pending signals": resource.RLIMIT_SIGPENDING,
    "Max msgqueue size": resource.RLIMIT_MSGQUEUE,
    "Max nice priority": resource.RLIMIT_NICE,
    "Max realtime priority": resource.RLIMIT_RTPRIO,
    "Max realtime timeout": resource.RLIMIT_RTTIME,
}
"""The limits by their names in /proc/PID/limits. prlimit(2) would need a privilege that even root may lack."""
FILES_MAX = 4
MESSAGE_BYTES_MAX = 64
KILL_RETRY_MS = 10
NAMESPACES = ("ipc", "uts", "net", "mnt")
ERROR_PREFIX = b"fault:"
EXITED = b"exited:"
SIGNAL_BASE = 128
NOT_FOUND, NOT_EXECUTABLE = 127, 126


class _TargetExited(ProcessLookupError):
    """The task or the agent exited before the command could start.

    Keep the phrase "has ended" in the message. During an upgrade, an earlier agent can start this file and match it.
    """


def _report_error(memfd: int, error: BaseException) -> None:
    code = EXITED if isinstance(error, _TargetExited) else b""
    os.pwrite(memfd, ERROR_PREFIX + code + str(error).encode(), 0)


def call(name: str, *arguments: int) -> int:
    """Call a function of the C library. Raises OSError."""
    result = int(getattr(LIBRARY, name)(*(ctypes.c_ulong(argument) for argument in arguments)))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
    return result


# --- processes ----------------------------------------------------------------------------------


def stat_fields(pid: int) -> list[bytes] | None:
    """Return the fields of /proc/<pid>/stat that follow the program name (state, ppid, pgrp, session, …)."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            return file.read().rpartition(b")")[2].split()
    except OSError:
        return None


def descendants(top: int) -> dict[int, tuple[int, int]]:
    """Return the parent PID and session ID of each running descendant of process `top`. Parents come before their
    children.
    """
    processes: dict[int, tuple[int, int]] = {}
    pending = [top]
    while pending:
        parent = pending.pop(0)
        for pid in children(parent):
            fields = stat_fields(pid)
            if fields and fields[0] not in (b"Z", b"X"):
                processes[pid] = (parent, int(fields[3]))
                pending.append(pid)
    return processes


def children(pid: int) -> list[int]:
    try:
        with open(f"/proc/{pid}/task/{pid}/children", "rb") as file:
            return [int(word) for word in file.read().split()]
    except FileNotFoundError:
        if not os.path.exists(f"/proc/{pid}"):
            return []
    except OSError:
        return []
    # A kernel without CONFIG_PROC_CHILDREN.
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    return [child for child in pids if (fields := stat_fields(child)) and int(fields[1]) == pid]


def has_marker(pid: int, marker: bytes) -> bool:
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            return marker in file.read().split(b"\0")
    except OSError:
        return False


def kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except OSError:
        return


# --- the child: enter the task's context --------------------------------------------------------


class TaskContext:
    """The cgroups, namespaces, limits and credentials of a task's process.

    They are read up front, while all of /proc is still visible. Raises OSError.
    """

    def __init__(self, pid: int) -> None:
        with open(f"/proc/{pid}/status", encoding="ascii", errors="replace") as file:
            self.status = dict(line.split(":", 1) for line in file if ":" in line)
        own = read_lines("/proc/self/cgroup")
        self.groups = [line for line in read_lines(f"/proc/{pid}/cgroup") if line not in own]
        self.limits = dict(map(read_limit, read_lines(f"/proc/{pid}/limits")[1:]))
        self.namespaces = []
        for name in NAMESPACES:
            path = f"/proc/{pid}/ns/{name}"
            if os.stat(path).st_ino != os.stat(f"/proc/self/ns/{name}").st_ino:
                self.namespaces.append(os.open(path, os.O_RDONLY | os.O_CLOEXEC))

    def enter(self, directory: str) -> None:
        """Move this process into the task's execution environment, and change to `directory`. Privileges must be
        dropped last.
        """
        for line in self.groups:
            join_group(line)
        for handle in self.namespaces:
            call("setns", handle, 0)
        os.chdir(directory)
        self._limit_privileges()
        for name, pair in self.limits.items():
            if name in LIMITS and resource.getrlimit(LIMITS[name]) != pair:
                resource.setrlimit(LIMITS[name], pair)
        ambient = self._capabilities("CapAmb")
        if ambient:
            call("prctl", PR_SET_KEEPCAPS, 1, 0, 0, 0)
        user, group = self._ids("Uid"), self._ids("Gid")
        if (user, group) != (os.geteuid(), os.getegid()):
            chown_streams(user)
            os.setgroups([int(word) for word in self.status.get("Groups", "").split()])
            os.setresgid(group, group, group)
            os.setresuid(user, user, user)
        if ambient:
            set_ambient_capabilities(ambient)
        if int(self.status.get("NoNewPrivs", "0")):
            call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)

    def _ids(self, name: str) -> int:
        return int(self.status[name].split()[1])

    def _capabilities(self, name: str) -> int:
        return int(self.status.get(name, "0").strip() or "0", 16)

    def _limit_privileges(self) -> None:
        kept = self._capabilities("CapBnd")
        for number in range(CAPABILITIES_MAX):
            if kept >> number & 1:
                continue
            try:
                if call("prctl", PR_CAPBSET_READ, number, 0, 0, 0):
                    call("prctl", PR_CAPBSET_DROP, number, 0, 0, 0)
            except OSError as error:
                if error.errno != errno.EINVAL:  # EINVAL: this kernel has no such capability
                    raise


def chown_streams(user: int) -> None:
    """Make `user` the owner of the command's pipes and terminal. The command can then open them as /dev/stdout or
    /dev/tty.
    """
    for handle in range(3):
        if stat.S_ISFIFO(os.fstat(handle).st_mode) or os.isatty(handle):
            os.fchown(handle, user, -1)


def set_ambient_capabilities(capabilities: int) -> None:
    """Set the ambient Linux capabilities of a non-root process. The executed command inherits these capabilities."""
    words = [capabilities & 0xFFFFFFFF] * 3 + [capabilities >> 32] * 3
    header, data = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0), (ctypes.c_uint32 * 6)(*words)
    if LIBRARY.capset(header, data) < 0:
        raise OSError(ctypes.get_errno(), "capset")
    for number in range(CAPABILITIES_MAX):
        if capabilities >> number & 1:
            call("prctl", PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, number, 0, 0)


def read_lines(path: str) -> list[str]:
    with open(path, encoding="utf-8") as file:
        return file.read().splitlines()


def read_limit(line: str) -> tuple[str, tuple[int, int]]:
    """Parse a fixed-width line of /proc/PID/limits into (name, (soft, hard))."""
    soft, hard = (resource.RLIM_INFINITY if word == "unlimited" else int(word) for word in line[26:].split()[:2])
    return line[:26].strip(), (soft, hard)


def join_group(line: str) -> None:
    """Move this process into a cgroup, which is given as one line of /proc/PID/cgroup.

    Failures are ignored, because the cgroup only limits resources.
    """
    _, controllers, path = line.split(":", 2)
    tops = [f"/sys/fs/cgroup/{controllers}"] if controllers else ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]
    for top in tops:
        try:
            with open(f"{top}{path}/cgroup.procs", "w", encoding="ascii") as file:
                file.write("0")
            return
        except OSError:
            continue


def exec_command(spec: dict[str, Any], memfd: int, streams: list[int], launcher: int) -> None:
    """Join the task's cgroups and Linux namespaces, and execute the command. This function runs in the child process
    and never returns.
    """
    status = NOT_EXECUTABLE
    try:
        os.setsid()
        reset_oom_score()
        for target in range(3):
            os.dup2(streams[min(target, len(streams) - 1)], target, inheritable=True)
        if spec["terminal"]:
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)
        try:
            enter(spec, launcher)
        except (OSError, ValueError, KeyError) as error:
            os.ftruncate(memfd, 0)
            _report_error(memfd, error)
            os._exit(status)
        try:
            os.execvpe(spec["argv"][0], spec["argv"], spec["env"])
        except (OSError, ValueError) as error:
            reason = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else str(error)
            missing = isinstance(error, FileNotFoundError | NotADirectoryError) or is_missing_from_path(spec)
            status = NOT_FOUND if missing else NOT_EXECUTABLE
            detail = "command not found" if missing else reason
            os.write(2, f"cannot run {spec['argv'][0]}: {detail}\n".encode(errors="replace"))
    finally:
        os._exit(status)


def reset_oom_score() -> None:
    """Remove the protection from the OOM killer that this process has inherited from the agent."""
    try:
        with open("/proc/self/oom_score_adj", "r+b", buffering=0) as file:
            if file.read().startswith(b"-"):
                file.seek(0)
                file.write(b"0")
    except OSError:  # /proc is missing or read-only, which must not prevent the command from starting
        return


def is_missing_from_path(spec: dict[str, Any]) -> bool:
    """Return whether the command is missing from every directory in PATH. Inaccessible directories count as empty."""
    name = spec["argv"][0]
    return "/" not in name and not any(os.path.isfile(f"{at}/{name}") for at in os.get_exec_path(spec["env"]))


def enter(spec: dict[str, Any], launcher: int) -> None:
    fields = stat_fields(spec["pid"])
    if fields is None or int(fields[19]) != spec["start_ticks"]:
        raise _TargetExited("the task has ended")
    TaskContext(spec["pid"]).enter(spec["cwd"])
    # Set this after changing the user, which would reset it.
    call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != launcher:
        raise _TargetExited("the agent has ended")
    for number in (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGCHLD, signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    os.umask(0o022)


# --- the launcher -------------------------------------------------------------------------------


class Launch:
    """An exec command, tracked from the fork until its last process exits. `status` is None while the command runs."""

    def __init__(self, pid: int, mark: bytes) -> None:
        self.pid = pid
        self.mark = mark
        self.status: int | None = None
        self.canceled = False


class Launcher:
    def __init__(self, agent: socket.socket) -> None:
        self.agent = agent
        self.launches: dict[bytes, Launch] = {}
        self.stray = False

    def receive_message(self) -> bool:
        """Receive and handle one message from the agent. Return False if the agent has disconnected."""
        name, files, _, _ = socket.recv_fds(self.agent, MESSAGE_BYTES_MAX, FILES_MAX)
        for handle in files:
            os.set_inheritable(handle, False)  # recv_fds ignores MSG_CMSG_CLOEXEC
        if not name:
            return False
        if files:
            self.start(name, files)
        elif name in self.launches:
            self.launches[name].canceled = True
        return True

    def start(self, name: bytes, files: list[int]) -> None:
        memfd, streams = files[0], files[1:]
        try:
            spec = marshal.loads(os.pread(memfd, os.fstat(memfd).st_size, 0))
            launcher = os.getpid()
            pid = os.fork()
            if pid == 0:
                exec_command(spec, memfd, streams, launcher)
            self.launches[name] = Launch(pid, spec["mark"].encode())
        except OSError as error:  # the process limit is reached
            os.ftruncate(memfd, 0)
            _report_error(memfd, error)
            self.report_exit(name, NOT_EXECUTABLE)
        finally:
            for handle in files:
                os.close(handle)

    def reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            launch = next((candidate for candidate in self.launches.values() if candidate.pid == pid), None)
            if launch is None:
                continue
            launch.status = SIGNAL_BASE + os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status)

    def kill_leftovers(self) -> bool:
        """Kill any processes that are still running after their exec command finished or was canceled. Return whether
        any processes remain.
        """
        finished = {name: entry for name, entry in self.launches.items() if entry.canceled or entry.status is not None}
        if not finished and not self.stray:
            return False
        family = descendants(os.getpid())
        for name, launch in finished.items():
            remaining = self.members(launch, family)
            for pid in remaining:
                kill(pid)
            if not remaining and launch.status is not None:
                del self.launches[name]
                self.report_exit(name, launch.status)
                # A process that evaded all checks can only be identified once no command remains that could own it.
                self.stray = bool(self.launches)
        if not self.launches and self.stray:
            for pid in family:
                kill(pid)
            self.stray = bool(family)
        return any(entry.canceled or entry.status is not None for entry in self.launches.values()) or (
            self.stray and not self.launches
        )

    def members(self, launch: Launch, family: dict[int, tuple[int, int]]) -> list[int]:
        if len(self.launches) == 1:
            return sorted(family)
        pids: set[int] = set()
        for pid, (parent, session) in family.items():
            if pid == launch.pid or parent in pids or session == launch.pid or has_marker(pid, launch.mark):
                pids.add(pid)
        return sorted(pids)

    def report_exit(self, name: bytes, status: int) -> None:
        try:
            self.agent.send(name + b" %d" % status)
        except OSError:  # the agent has exited
            return

    def kill_all(self) -> None:
        while family := descendants(os.getpid()):
            for pid in family:
                kill(pid)
            self.reap()
            select.select([], [], [], KILL_RETRY_MS / 1000)

    def run(self) -> None:
        wakeup, wakeup_write = os.pipe()
        for handle in (wakeup, wakeup_write):
            os.set_blocking(handle, False)
        signal.set_wakeup_fd(wakeup_write, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda number, frame: None)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)  # the launcher exits when the agent closes the socket
        poll = select.poll()
        poll.register(self.agent, select.POLLIN)
        poll.register(wakeup, select.POLLIN)
        while True:
            self.reap()
            more = self.kill_leftovers()
            for handle, _ in poll.poll(KILL_RETRY_MS if more else None):
                if handle == wakeup:
                    os.read(wakeup, 512)
                elif not self.receive_message():
                    self.kill_all()
                    return


if __name__ == "__main__":
    call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with socket.socket(fileno=int(sys.argv[1])) as ours:
        ours.set_inheritable(False)
        Launcher(ours).run()
