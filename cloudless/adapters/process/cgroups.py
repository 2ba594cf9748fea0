"""Manage one cgroup per task. The cgroup contains all of the task's processes and limits their total resource usage.

::

    <mount>/<parent>/<this agent's tasks directory, quoted>/<task id>     in each hierarchy that is used

cgroup v2 has one hierarchy, and v1 has one hierarchy per controller. A host with both versions has its controllers in
v1. A task's cgroup outlives the agent and the task's attempts. It is found by its path alone, so no state needs to be
stored. A process stays in the cgroup even if it leaves its process group, clears its environment and outlives its shim.

`ControlGroups.missing` lists the resources that this node cannot limit, with the reasons. A task that requests such a
limit is rejected.
"""

from __future__ import annotations

import errno
import hashlib
import os
import signal
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote

from cloudless.adapters.host.shortage_counters import CgroupDirectories, read_cgroup_counters, sum_disk_bytes
from cloudless.adapters.process.cgroup_controllers import explain_missing_controller
from cloudless.adapters.process.raw_disks import deny_raw_disks
from cloudless.core.model import Limits, Resources
from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters, Usage
from cloudless.errors import PermanentError, TemporaryError

CONTROLLERS = ("cpu", "memory", "pids")
CGROUPS_DISABLED = "none"
"""The parent name that disables the use of cgroups."""
PERIOD_US = 100_000
QUOTA_MIN_US = 1_000
"""The kernel rejects a smaller quota."""
KILL_ROUNDS_MAX = 200
MOVE_ROUNDS_MAX = 100
ATTACH_ATTEMPTS_MAX = 3
KILL_RETRY_S = 0.01
_MIB = 1024 * 1024
_PROCS = "cgroup.procs"
_QUOTED_SLASH = "%2F"
_NAME_MAX = 255


@dataclass(frozen=True, slots=True)
class Hierarchy:
    """A mounted cgroup hierarchy and its controllers, including `cpuacct`, `devices` and `freezer`."""

    mount: Path
    controllers: frozenset[str]
    unified: bool


@dataclass(frozen=True, slots=True)
class TaskGroup:
    """The cgroup directories of a task, keyed by controller.

    One directory may serve several controllers. If there are no directories, the methods do nothing. `unified` lists
    the controllers that use cgroup v2, because a host may mix both versions.
    """

    paths: Mapping[str, Path]
    unified: frozenset[str] = frozenset()

    @property
    def directories(self) -> tuple[Path, ...]:
        return tuple(sorted(set(self.paths.values())))

    @property
    def procs_files(self) -> tuple[str, ...]:
        """Return the path of the `cgroup.procs` file in each of the task's cgroups. A process joins the cgroups by
        writing "0" to these files.
        """
        return tuple(str(path / _PROCS) for path in self.directories)

    @property
    def oom_events_file(self) -> str:
        """Return the path of the cgroup file that counts OOM kills.

        The result is "" if there is no memory controller.
        """
        if "memory" not in self.paths:
            return ""
        return str(self.paths["memory"] / ("memory.events" if "memory" in self.unified else "memory.oom_control"))

    def deny_raw_disks(self) -> None:
        """Block the task's processes from accessing raw disk devices, if the node's cgroups support this. Raises
        OSError.
        """
        if "devices" in self.paths:
            deny_raw_disks(self.paths["devices"], unified=False)
        elif unified := sorted(self.unified.intersection(self.paths)):
            deny_raw_disks(self.paths[unified[0]], unified=True)

    def members(self) -> frozenset[int]:
        """Return the PIDs of the processes in the task's cgroups."""
        pids: set[int] = set()
        for path in self.directories:
            with suppress(OSError):
                pids.update(int(word) for word in (path / _PROCS).read_text(encoding="ascii").split())
        return frozenset(pids - {0})

    def kill_all(self) -> bool:
        """Kill all processes in the task's cgroups, and return whether the cgroups are now empty.

        A process cannot escape by forking repeatedly.
        """
        for _ in range(KILL_ROUNDS_MAX):
            members = self.members()
            if not members:
                return True
            if "pids" in self.paths:
                _try_write(self.paths["pids"] / "pids.max", "0")
            for path in self.directories:
                _try_write(path / "cgroup.kill", "1")  # available in cgroup v2 since Linux 5.14
            for pid in members:
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(KILL_RETRY_S)
        return False

    def remove(self) -> None:
        """Kill the task's processes and delete its cgroups. Raises TemporaryError if a process cannot be killed."""
        if not self.kill_all():
            raise TemporaryError(f"cannot kill all processes of task {self.directories[0].name}")
        for path in self.directories:
            _remove_directory(path)

    def read_usage(self) -> Usage:
        return Usage(self._read_cpu_s(), self._read_memory_bytes(), self._read_counters())

    def _read_counters(self) -> ShortageCounters:
        """With version 1 controllers, the task shares the agent's unified cgroup, so its pressure is UNKNOWN."""
        unified = next((self.paths[name] for name in sorted(self.unified.intersection(self.paths))), None)
        counters = read_cgroup_counters(CgroupDirectories(unified, self.paths.get("cpu"), self.paths.get("memory")))
        return replace(counters, disk_bytes=sum_disk_bytes(self.members()))

    def _read_cpu_s(self) -> float:
        if "cpu" in self.unified:
            microseconds = _read_entry(self.paths.get("cpu"), "cpu.stat", "usage_usec")
            return microseconds / 1e6 if microseconds >= 0 else UNKNOWN
        nanoseconds = _read_number(self.paths.get("cpuacct"), "cpuacct.usage")
        return nanoseconds / 1e9 if nanoseconds >= 0 else UNKNOWN

    def _read_memory_bytes(self) -> int:
        """Return the memory usage in bytes, excluding reclaimable page cache."""
        directory = self.paths.get("memory")
        unified = "memory" in self.unified
        used = _read_number(directory, "memory.current" if unified else "memory.usage_in_bytes")
        if used < 0:
            return UNKNOWN
        inactive = _read_entry(directory, "memory.stat", "inactive_file" if unified else "total_inactive_file")
        return max(0, used - max(0, int(inactive)))


class ControlGroups:
    """Manage the cgroups of one agent's tasks.

    `root` is the agent's tasks directory. The methods do blocking file I/O. `missing` maps each unusable controller in
    `CONTROLLERS` to the reason why it is unusable.
    """

    def __init__(
        self, hierarchies: Iterable[Hierarchy], root: Path, parent: str, controllers: tuple[str, ...] = CONTROLLERS
    ) -> None:
        self._scope = Path(parent, _scope_name(root))
        self._parent = parent
        self.missing: dict[str, str] = {}
        self._hierarchies: dict[str, Hierarchy] = {}
        if parent == CGROUPS_DISABLED:
            self.missing = dict.fromkeys(controllers, "cgroups are disabled by CLOUDLESS_CGROUP_PARENT")
            return
        with suppress(OSError):  # Without this directory, other agents on the host remove the cgroups as stale.
            root.mkdir(mode=0o700)
        for hierarchy in hierarchies:
            self._hierarchies |= dict.fromkeys(sorted(hierarchy.controllers), hierarchy)
        self.missing = {name: explain_missing_controller(name) for name in controllers if name not in self._hierarchies}
        for name, hierarchy in sorted(self._hierarchies.items()):
            if error := self._probe_controller(name, hierarchy):
                self.missing[name] = error
                del self._hierarchies[name]

    @property
    def scope(self) -> Path:
        """The parent of the tasks' cgroups, relative to the mount point of a hierarchy."""
        return self._scope

    def find(self, task_id: str) -> TaskGroup:
        """Return the existing cgroups of a task."""
        paths = {name: candidate.mount / self._scope / task_id for name, candidate in self._hierarchies.items()}
        return TaskGroup(
            {name: path for name, path in paths.items() if path.is_dir()},
            frozenset(name for name, candidate in self._hierarchies.items() if candidate.unified),
        )

    def prepare(self, task_id: str, limits: Limits, requests: Resources) -> TaskGroup:
        """Create empty cgroups for a task and apply its limits.

        Raises PermanentError if this node cannot enforce one of the limits.
        """
        if not self.find(task_id).kill_all():
            raise TemporaryError(f"cannot kill all processes of an earlier attempt of task {task_id}")
        try:
            return self._configure(task_id, limits, requests)
        except OSError as error:
            raise TemporaryError(f"cannot set up the cgroup of task {task_id}: {error.strerror}") from error

    def attach(self, task_id: str, pid: int, limits: Limits, requests: Resources) -> None:
        """Create the cgroups of a task and move a process into them. Raises PermanentError or TemporaryError.

        An agent in another mount namespace cannot see `root`, so it may remove the cgroups while they are empty.
        """
        reason = "another process has removed the cgroup"
        for _ in range(ATTACH_ATTEMPTS_MAX):
            try:
                group = self._configure(task_id, limits, requests)
                for procs_file in group.procs_files:
                    Path(procs_file).write_text(str(pid), encoding="ascii")
                if group.paths.keys() == self._hierarchies.keys():
                    return
            except OSError as error:
                reason = error.strerror or str(error)
        raise TemporaryError(f"cannot set up the cgroup of task {task_id}: {reason}")

    def _configure(self, task_id: str, limits: Limits, requests: Resources) -> TaskGroup:
        requested = {"cpu": limits.cpu_millicores, "memory": limits.memory_mb, "pids": limits.pids}
        for name, amount in requested.items():
            if amount and name in self.missing:
                raise PermanentError(
                    f"this node cannot enforce the task's {name} limit: {self.missing[name]}",
                    hint="remove the limit, or give the agent permission to create cgroups",
                )
        for name in sorted(self._hierarchies):
            self._create(name, task_id)
        group = self.find(task_id)
        for name, path in sorted(group.paths.items()):
            for setting in build_settings(name, name in group.unified, limits, requests):
                _write(path, setting)
        return group

    @property
    def can_freeze(self) -> bool:
        return any(name == "freezer" or hierarchy.unified for name, hierarchy in self._hierarchies.items())

    def prepare_freezer(self, task_id: str) -> Path | None:
        """Return a cgroup that can freeze all processes of a task, or None if the task has no processes.

        With cgroup v1, a task that has outlived an upgrade may not be in a freezer cgroup yet, so its processes are
        moved there. Requires `can_freeze`. Raises OSError or TemporaryError.
        """
        group = self.find(task_id)
        if not group.members():
            return None
        if unified := sorted(group.unified.intersection(group.paths)):
            return group.paths[unified[0]]
        self._create("freezer", task_id)
        path = self.find(task_id).paths["freezer"]
        for _ in range(MOVE_ROUNDS_MAX):
            if not (outside := group.members() - TaskGroup({"freezer": path}).members()):
                return path
            for pid in outside:
                _try_write(path / _PROCS, str(pid))
        raise TemporaryError(
            f"cannot move the processes of task {task_id} to a freezer cgroup", hint="restart the task"
        )

    def remove_stale(self, known: Collection[str]) -> None:
        """Remove the cgroups that no longer belong to an existing task or agent. These belong to tasks that are not in
        `known`, or to agents whose directory no longer exists.
        """
        for hierarchy in sorted(set(self._hierarchies.values()), key=lambda candidate: candidate.mount):
            parent = hierarchy.mount / self._parent
            for scope in _subdirectories(parent):
                is_own = scope.name == self._scope.name
                is_orphaned = scope.name.startswith(_QUOTED_SLASH) and not os.path.lexists(unquote(scope.name))
                if not is_own and not is_orphaned:
                    continue
                for path in _subdirectories(scope):
                    if not is_own:
                        _remove_directory(path)
                    elif path.name not in known:
                        with suppress(TemporaryError):
                            TaskGroup({"pids": path}).remove()
                if not is_own:
                    _remove_directory(scope)

    def close(self) -> None:
        """Remove all empty cgroups. The next attempt of a task recreates its cgroups."""
        for hierarchy in set(self._hierarchies.values()):
            scope = hierarchy.mount / self._scope
            for path in (*_subdirectories(scope), scope):
                _remove_directory(path)
            _remove_directory(hierarchy.mount / self._parent)

    def _probe_controller(self, name: str, hierarchy: Hierarchy) -> str:
        """Test a cgroup controller by creating a temporary cgroup. Return an error message, or "" on success."""
        try:
            self._create(name, ".try")
        except OSError as error:
            reason = error.strerror or str(error)
            if error.errno == errno.EBUSY:
                reason = "the parent cgroup contains processes"
            return f"{hierarchy.mount / self._parent}: {reason}"
        scope = hierarchy.mount / self._scope
        _remove_directory(scope / ".try")
        if name == "cpu":
            # Give all tasks together the CPU weight of the whole host, instead of the weight of a single process.
            for path in (scope.parent, scope):
                with suppress(OSError):
                    _write(path, _cpu_weight(1000 * (os.cpu_count() or 1), hierarchy.unified))
        return ""

    def _create(self, name: str, task_id: str) -> None:
        """Create a task's cgroup in the hierarchy of one cgroup controller. The controller is also enabled in the
        parent cgroups. Raises OSError.
        """
        hierarchy = self._hierarchies[name]
        path = hierarchy.mount
        for part in (*self._scope.parts, task_id):
            if hierarchy.unified:
                _enable_for_children(path, name)
            path /= part
            path.mkdir(mode=0o755, exist_ok=True)
        if hierarchy.unified and name not in (path / "cgroup.controllers").read_text(encoding="ascii").split():
            raise OSError(errno.ENOTSUP, f"the {name} cgroup controller is not delegated to the task's cgroup")


def parse_hierarchies(mountinfo: str, controllers_of: Mapping[Path, str]) -> tuple[Hierarchy, ...]:
    """Parse the cgroup hierarchies from the content of /proc/self/mountinfo.

    `controllers_of` maps each cgroup v2 mount to the content of its `cgroup.controllers` file.
    """
    hierarchies: list[Hierarchy] = []
    for line in mountinfo.splitlines():
        front, _, back = line.partition(" - ")
        fields, (kind, _, options) = front.split(), [*back.split(), "", "", ""][:3]
        if len(fields) < 5 or kind not in ("cgroup", "cgroup2"):
            continue
        mount = Path(fields[4].encode().decode("unicode_escape"))
        names = controllers_of.get(mount, "").split() if kind == "cgroup2" else options.split(",")
        controllers = frozenset(names) & {*CONTROLLERS, "cpuacct", "devices", "freezer"}
        if controllers:
            hierarchies.append(Hierarchy(mount, controllers, kind == "cgroup2"))
    return tuple(hierarchies)


def detect_hierarchies() -> tuple[Hierarchy, ...]:
    """Return the cgroup hierarchies that are visible to this process, or () if they cannot be read."""
    try:
        mountinfo = Path("/proc/self/mountinfo").read_text(encoding="utf-8")
    except OSError:
        return ()
    controllers_of: dict[Path, str] = {}
    for line in mountinfo.splitlines():
        if " - cgroup2 " in line:
            mount = Path(line.split()[4])
            with suppress(OSError):
                controllers_of[mount] = (mount / "cgroup.controllers").read_text(encoding="ascii")
    return parse_hierarchies(mountinfo, controllers_of)


def _scope_name(root: Path) -> str:
    """Return the name of the parent cgroup that contains the cgroups of one agent's tasks. The name is the URL-encoded
    path of the tasks directory, or a hash if that path is too long.
    """
    quoted = quote(str(root), safe="")
    return quoted if len(quoted) <= _NAME_MAX else hashlib.sha256(quoted.encode()).hexdigest()


class Setting(NamedTuple):
    """A value to write to a cgroup controller file. An `optional` file does not exist on every kernel."""

    file: str
    value: str
    optional: bool = False


def build_settings(name: str, unified: bool, limits: Limits, requests: Resources) -> list[Setting]:
    """Build the cgroup settings that enforce a task's limits and requests for one cgroup controller."""
    quota_us = limits.cpu_millicores and max(QUOTA_MIN_US, limits.cpu_millicores * PERIOD_US // 1000)
    memory = str(limits.memory_mb * _MIB)
    if name == "cpu" and unified:
        return [_cpu_weight(requests.cpu_millicores, unified), Setting("cpu.max", f"{quota_us or 'max'} {PERIOD_US}")]
    if name == "cpu":
        period = Setting("cpu.cfs_period_us", str(PERIOD_US))
        return [_cpu_weight(requests.cpu_millicores, unified), period, Setting("cpu.cfs_quota_us", str(quota_us or -1))]
    if name == "memory" and limits.memory_mb and unified:
        # Disable swap, which would only delay the OOM kill. Kill the whole task instead of a single process.
        swap, group = Setting("memory.swap.max", "0", optional=True), Setting("memory.oom.group", "1", optional=True)
        return [Setting("memory.max", memory), swap, group]
    if name == "memory" and limits.memory_mb:
        return [Setting("memory.limit_in_bytes", memory), Setting("memory.memsw.limit_in_bytes", memory, True)]
    if name == "pids":
        return [Setting("pids.max", str(limits.pids or "max"))]
    return []


def _cpu_weight(cpu_millicores: int, unified: bool) -> Setting:
    """Return the cgroup setting that determines a task's share of CPU time when the CPU is busy. 1024 shares correspond
    to one core.
    """
    shares = min(262_144, max(2, cpu_millicores * 1024 // 1000))
    if unified:
        return Setting("cpu.weight", str(1 + (shares - 2) * 9999 // 262_142))
    return Setting("cpu.shares", str(shares))


def _write(path: Path, setting: Setting) -> None:
    """Write a setting to the cgroup at `path`. Raises OSError."""
    file = path / setting.file
    if not setting.optional or file.exists():
        file.write_text(setting.value, encoding="ascii")


def _enable_for_children(path: Path, controller: str) -> None:
    """Enable a cgroup controller in the child cgroups of a cgroup. Raises OSError."""
    control = path / "cgroup.subtree_control"
    if controller not in control.read_text(encoding="ascii").split():
        control.write_text(f"+{controller}", encoding="ascii")


def _try_write(path: Path, text: str) -> None:
    if path.exists():
        with suppress(OSError):
            path.write_text(text, encoding="ascii")


def _remove_directory(path: Path) -> None:
    """Remove a cgroup if it has no processes and no child cgroups."""
    with suppress(OSError):
        path.rmdir()


def _subdirectories(path: Path) -> list[Path]:
    try:
        return sorted(entry for entry in path.iterdir() if entry.is_dir())
    except OSError:
        return []


def _read_number(directory: Path | None, name: str) -> int:
    if directory is None:
        return -1
    try:
        return int((directory / name).read_text(encoding="ascii"))
    except (OSError, ValueError):
        return -1


def _read_entry(directory: Path | None, name: str, entry: str) -> float:
    """Read a named counter from a cgroup file, or return -1 if the counter is missing."""
    if directory is not None:
        with suppress(OSError, ValueError):
            for line in (directory / name).read_text(encoding="ascii").splitlines():
                key, _, number = line.partition(" ")
                if key == entry:
                    return float(number)
    return -1.0
