"""Raise or lower the scheduling priority of a process, as far as the system allows.

Consensus is sensitive to latency. An etcd that is scheduled a few hundred milliseconds late loses its leader, which
affects all agents. Both the niceness of the threads and the niceness of the session's autogroup are set, because
without cgroups the kernel first divides CPU time between sessions (see sched(7)).

The systemd units have high CPU and I/O weights. Niceness only applies within a cgroup, so bulk work must leave the
unit's cgroup to give up those weights.

A task's CPU weight is proportional to its request, and a container without a request has the weight of at least one
core. Process tasks share one weight outside `system.slice`, unless `CLOUDLESS_CGROUP_PARENT=none` puts them into the
agent's cgroup. I/O weights need cgroup v2, and the BFQ scheduler or the `io.cost` controller. No weight helps if a
hypervisor limits the whole host.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

GUARD_NICENESS = -10
"""The niceness of the processes that enforce a deadline from outside the agent's unit, and so lack its weights."""
BACKGROUND_CGROUP = "cloudless-background"
_BACKGROUND_WEIGHTS = {
    "cpu.weight": 25,
    "cpu.shares": 256,
    "io.weight": 25,
    "io.bfq.weight": 25,
    "blkio.bfq.weight": 25,
}
"""A quarter of the default weight, so that a backup still progresses on a saturated host."""
_UNITS = ("/cloudless-agent.service", "/cloudless-coordinator.service")
_DOCKER_UNITS = ("docker.service", "containerd.service", "snap.docker.dockerd.service")
_DOCKER_WEIGHTS = {"cpu.weight": (100, 4_999), "cpu.shares": (1_024, 51_199)}
"""The default and the raised weight. The latter differs from the round values that an administrator would set."""
_CGROUP_ROOT = Path("/sys/fs/cgroup")
_PROC = Path("/proc")
_PASSES = 3


def set_niceness(pid: int, niceness: int) -> bool:
    """Set the nice value of all threads in a process. Return whether the kernel permitted the change.

    `niceness` ranges from -20 (highest priority) to 19. New threads inherit the niceness of the thread that creates
    them. Nothing happens if the process has exited.
    """
    done: set[str] = set()
    for _ in range(_PASSES):  # repeat to catch threads that were created during a pass
        try:
            threads = set(os.listdir(_PROC / str(pid) / "task")) - done
            for thread in threads:
                os.setpriority(os.PRIO_PROCESS, int(thread), niceness)
        except (FileNotFoundError, ProcessLookupError):
            continue  # a thread or the whole process has exited
        except PermissionError:
            return False
        done |= threads
    _set_session_niceness(pid, niceness)
    return bool(done)


def _set_session_niceness(pid: int, niceness: int) -> None:
    """Set the nice value of a process's scheduler autogroup. Do nothing unless the process is a session leader."""
    with contextlib.suppress(OSError):
        if os.getsid(pid) == pid:
            (_PROC / str(pid) / "autogroup").write_text(str(niceness), encoding="ascii")


def has_lowered_oom_score() -> bool:
    """Return whether the unit's negative OOM score applies. If not, a container with such a score may not start."""
    return int((_PROC / "self/oom_score_adj").read_bytes()) < 0


@contextlib.contextmanager
def background_priority() -> Iterator[None]:
    """Run this process and its new children with low CPU and I/O weights. Do nothing outside the systemd units."""
    cgroups = _find_unit_cgroups()
    for hierarchy in cgroups:
        background = hierarchy / BACKGROUND_CGROUP
        with contextlib.suppress(OSError):
            background.mkdir(mode=0o755, exist_ok=True)
        _write_control(background / "cgroup.procs", 0)
        for name, weight in _BACKGROUND_WEIGHTS.items():
            _write_control(background / name, weight)
    try:
        yield
    finally:
        for cgroup in cgroups.values():
            _write_control(cgroup / "cgroup.procs", 0)


def set_docker_priority(*, is_raised: bool) -> None:
    """Give Docker and containerd the CPU weight of this unit, or their default. A custom weight is never changed."""
    for own_cgroup, unit in itertools.product(_find_unit_cgroups().values(), _DOCKER_UNITS):
        for name, (default, raised) in _DOCKER_WEIGHTS.items():
            path = own_cgroup.with_name(unit) / name
            with contextlib.suppress(OSError):
                if int(path.read_bytes()) in (default, raised):
                    _write_control(path, raised if is_raised else default)


def _find_unit_cgroups() -> dict[Path, Path]:
    """Map each hierarchy that distributes CPU time or I/O to the cgroup of this process, if that is a unit's cgroup."""
    cgroups = {}
    with contextlib.suppress(OSError):
        is_unified = (_CGROUP_ROOT / "cgroup.controllers").exists()
        weighted = {""} if is_unified else {"cpu", "blkio"}
        for line in os.fsdecode((_PROC / "self/cgroup").read_bytes()).splitlines():
            _, controllers, path = line.split(":", 2)
            if path.endswith(_UNITS) and weighted.intersection(controllers.split(",")):
                cgroups[_CGROUP_ROOT / controllers] = _CGROUP_ROOT / controllers / path.lstrip("/")
    return cgroups


def _write_control(path: Path, value: int) -> None:
    """Write to a cgroup file, if the host's cgroup version and I/O scheduler provide it."""
    with contextlib.suppress(OSError), path.open("r+b", buffering=0) as file:
        file.write(b"%d" % value)
