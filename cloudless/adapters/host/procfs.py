"""Read from /proc who a process is, what it uses and who listens on a port. Every answer may be out of date at once.

A pid alone names nothing: it is reused. A process is identified by pid, start time and boot id.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from cloudless.core.tasks.usage import Usage

_PROC = Path("/proc")
_LISTEN = "0A"
_SCANS_MAX = 20
_READS_MAX = 100
_PAUSE_S = 0.01


def boot_id() -> str:
    """Return this boot's id; pids and start times of another boot mean nothing."""
    return (_PROC / "sys/kernel/random/boot_id").read_text(encoding="ascii").strip()


def start_ticks(pid: int) -> int | None:
    """Return when `pid` started, in clock ticks since boot, or None if it is gone or a zombie.

    Raises OSError if it cannot be looked at (no more files may be opened): that says nothing of the process.
    """
    try:
        # The program's name stands in parentheses and may hold anything, so count from the last one.
        fields = (_PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if fields[0] in (b"Z", b"X") else int(fields[19])


def name_of(pid: int) -> str:
    """Return what a process is called now, "" if it is gone."""
    try:
        return (_PROC / str(pid) / "comm").read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""


def argv_of(pid: int) -> list[str]:
    """Return the command line of `pid`, empty if it is gone."""
    try:
        content = (_PROC / str(pid) / "cmdline").read_bytes()
    except OSError:
        return []
    return [os.fsdecode(part) for part in content.split(b"\0")[:-1]]


def pids() -> Iterator[int]:
    """Yield the processes of this process's own pid and mount namespaces.

    A container's processes are seen from its host too, and there the same path is another directory.
    """
    own = _namespaces("self")
    for entry in _PROC.iterdir():
        if entry.name.isdigit() and _namespaces(entry.name) == own:
            yield int(entry.name)


def listener_of(port: int) -> int | None:
    """Return the pid that listens on TCP `port`, or None if it is not to be seen from here."""
    inodes = {f"socket:[{inode}]" for inode in _listening_inodes(port)}
    if not inodes:
        return None
    for entry in _PROC.iterdir():
        if entry.name.isdigit() and inodes & set(_open_files(entry)):
            return int(entry.name)
    return None


def kill_by_environment(prefix: str, *, since_ticks: int = 0) -> None:
    """Kill the processes that have an environment entry with this prefix and started at or after `since_ticks`.

    End the prefix with a NUL character to match a whole entry. The scan repeats, because processes can fork during it.
    """
    needle = b"\0" + prefix.encode()
    for _ in range(_SCANS_MAX):
        candidates = [int(name) for name in os.listdir(_PROC) if name.isdigit()]
        matches = [pid for pid in candidates if needle in b"\0" + read_environment(pid, since_ticks)]
        if not matches:
            return
        for pid in matches:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(_PAUSE_S)


def read_environment(pid: int, since_ticks: int = 0) -> bytes:
    """Return the environment of a process, or nothing if the process is too old, has ended or cannot be read.

    The kernel reports an empty environment while a process is in execve(2), so wait for that call to finish.
    """
    directory = _PROC / str(pid)
    with suppress(OSError):
        for _ in range(_READS_MAX):
            environment = (directory / "environ").read_bytes()
            fields = (directory / "stat").read_bytes().rpartition(b")")[2].split()
            started, memory, code_start, env_start, env_end = (int(fields[index]) for index in (19, 20, 23, 47, 48))
            if started < since_ticks or not memory:  # Zombies and kernel threads have no memory.
                break
            if environment or (code_start and env_start == env_end):
                return environment
            time.sleep(_PAUSE_S)
    return b""


def sum_usage(roots: Iterable[int]) -> Mapping[int, Usage]:
    """Return what the descendants of each of `roots` use together, without the roots themselves.

    Of processes that have ended only those count that were waited for. Memory that several share counts for each.
    """
    parents: dict[int, int] = {}
    used: dict[int, Usage] = {}
    ticks_s, page = os.sysconf("SC_CLK_TCK"), os.sysconf("SC_PAGE_SIZE")
    for directory in _PROC.iterdir():
        if directory.name.isdigit():
            try:
                fields = (directory / "stat").read_bytes().rpartition(b")")[2].split()
            except OSError:
                continue
            pid = int(directory.name)
            parents[pid] = int(fields[1])
            used[pid] = Usage(sum(int(ticks) for ticks in fields[11:15]) / ticks_s, int(fields[21]) * page)
    below: dict[int, list[Usage]] = {root: [] for root in roots}
    for pid, usage in used.items():
        above, seen = parents[pid], 0
        while above in parents and above not in below and seen < len(parents):
            above, seen = parents[above], seen + 1
        if above in below and pid not in below:
            below[above].append(usage)
    return {
        root: Usage(sum(one.cpu_s for one in usages), sum(one.memory_bytes for one in usages))
        for root, usages in below.items()
    }


def _namespaces(pid: str) -> tuple[str, str] | None:
    try:
        return os.readlink(_PROC / pid / "ns/pid"), os.readlink(_PROC / pid / "ns/mnt")
    except OSError:
        return None


def _listening_inodes(port: int) -> Iterator[str]:
    for table in ("net/tcp", "net/tcp6"):
        try:
            lines = (_PROC / table).read_text(encoding="ascii").splitlines()[1:]
        except OSError:
            continue
        for line in lines:
            fields = line.split()
            if fields[3] == _LISTEN and int(fields[1].rpartition(":")[2], 16) == port:
                yield fields[9]


def _open_files(process: Path) -> Iterator[str]:
    try:
        handles = list((process / "fd").iterdir())
    except OSError:
        return
    for handle in handles:
        try:
            yield os.readlink(handle)
        except OSError:
            continue
