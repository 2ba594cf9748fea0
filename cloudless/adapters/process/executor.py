"""Run each task as a host process (the `process` executor). A small supervisor process, the shim, runs the task and
keeps running if the agent exits.

Creating the attempt directory makes a start exclusive, and the shim's lock indicates that an attempt is running. A
command therefore starts at most once, even after a repeated request or a crash at any point. The executor compares a
process's start time and boot ID before it waits for or signals the process through a pidfd. An unrelated process that
reuses the PID is never adopted or signaled.

If the node permits it, all processes of a task run in one cgroup (see `cgroups`). They are confined according to the
task's security context (see `sandbox_settings`). A setting that the node cannot enforce is rejected, never ignored.
"""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
import marshal
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.adapters.host import procfs
from cloudless.adapters.host.descriptors import create_memfd
from cloudless.adapters.process.attempt_directory import Attempt, attempt_numbers, kill_leftovers
from cloudless.adapters.process.cgroups import CONTROLLERS, ControlGroups, TaskGroup, detect_hierarchies
from cloudless.adapters.process.dynamic_users import is_unprivileged, may_run, resolve_user
from cloudless.adapters.process.exec_launcher_client import ExecLauncherClient, build_exec_spec
from cloudless.adapters.process.exec_session import ExecStreams, ProcessExecution
from cloudless.adapters.process.injected_files import write_task_files
from cloudless.adapters.process.log_links import LogLinks
from cloudless.adapters.process.persistent_volumes import lock_volumes
from cloudless.adapters.process.pidfds import open_command, open_shim, signal_shim, wait_until_readable
from cloudless.adapters.process.resolver_files import write_resolver_files
from cloudless.adapters.process.sandbox_settings import (
    build_confinement,
    compile_confine_modules,
    create_task_directories,
    detect_capability_features,
    find_group,
)
from cloudless.adapters.process.shim_bytecode import BOOTSTRAP_SCRIPT, shim_code
from cloudless.adapters.process.start_errors import classify_start_error
from cloudless.adapters.process.task_command import (
    build_argv,
    build_environment,
    find_executable,
    find_working_dir,
    signal_number,
)
from cloudless.adapters.process.task_logs import LogReader
from cloudless.adapters.process.uid_reuse import UidReuse
from cloudless.core.model import Instance, KillMode, Probe, SecurityContext, TaskSpec
from cloudless.core.tasks.resource_usage import UNKNOWN, Usage
from cloudless.errors import NotFound, PermanentError, TemporaryError
from cloudless.ports import ExecRequest, LogChunk, LogQuery, StartRequest, build_no_output_error
from cloudless.settings import CGROUP_PARENT

LOG_BYTES_MAX = 10 * 1024**2
"""A log file is rotated at this size; one older file is kept."""
START_TIMEOUT_S = 10.0
"""A shim that has not responded within this time is killed."""
FORCE_MARGIN_S = 10.0
"""A shim that is still running this long after the grace period is killed."""
SHIM_EXIT_WAIT_S = 1.0
THREADS_MAX = 4
EXEC_THREADS_MAX = 2
FOLLOW_POLL_S = 0.2
ATTEMPTS_KEPT = 2

_TASK_ID = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}")
T = TypeVar("T")


class ProcessExecutor:
    """Run tasks as host processes. Implements `ports.Executor`.

    Task files are stored under `root`, which is created with mode 0700. Call `close` to shut down the executor; the
    tasks keep running. `open_files` is the default open file limit of tasks. 0 means that they inherit the agent's
    limit.
    """

    name = "process"

    def __init__(
        self,
        root: Path,
        *,
        log_bytes_max: int = LOG_BYTES_MAX,
        cgroup_parent: str = CGROUP_PARENT,
        open_files: int = 0,
        find_namespace: Callable[[str], str | None] = lambda task_id: None,
        log_links: Path | None = None,
    ) -> None:
        """Set up an executor that stores the state of its tasks in the directory `root`.

        `find_namespace` returns the namespace of a task on this node, or None if the task is unknown. `log_links` is
        the directory in which log shippers find the tasks' logs.
        """
        self._root = root.resolve()
        self._log_links = LogLinks(log_links)
        self._uid_reuse = UidReuse(self._root, find_namespace)
        self._log_bytes_max = log_bytes_max
        self._open_files = open_files
        self._warned_about_disks = False
        self._groups = ControlGroups(detect_hierarchies(), self._root, cgroup_parent)
        self._threads = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="executor")
        # Use a separate pool, so that slow starts do not delay probes.
        self._exec_threads = ThreadPoolExecutor(EXEC_THREADS_MAX, thread_name_prefix="exec")
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._shims: dict[int, subprocess.Popen[bytes]] = {}
        self._kill_timers: dict[Attempt, asyncio.TimerHandle] = {}
        # Compile now instead of at the first start, because an upgrade may replace the files while the agent runs.
        _ = shim_code(), compile_confine_modules(kernel=False), compile_confine_modules(kernel=True)
        self._launcher = ExecLauncherClient(hashlib.sha256(str(self._root).encode()).hexdigest()[:16])

    @property
    def groups(self) -> ControlGroups:
        return self._groups

    @property
    def features(self) -> dict[str, str]:
        """Report which node features this executor supports. The result maps each feature in `core.tasks.node_features`
        to the reason why it is unavailable, or to "" if it is available.
        """
        limiting = {f"limit-{name}": self._groups.missing.get(name, "") for name in CONTROLLERS}
        return {**limiting, **detect_capability_features()}

    async def prepare(self, request: StartRequest) -> None:
        """Do nothing, because a process task has no image to fetch."""

    async def start(self, request: StartRequest) -> Instance:
        """Start a task attempt as a host process, and return the resulting instance. A repeated call returns the
        existing attempt. Raises PermanentError or TemporaryError.
        """
        attempt = self._attempt(request.task_id, request.attempt)
        async with self._lock(request.task_id):
            try:
                return await self._run(self._start, attempt, request)
            except OSError as error:
                raise TemporaryError(
                    f"cannot start the task (state directory {attempt.path}): {error.strerror or error}"
                ) from error

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        """Signal the shim to stop the attempt, and return immediately. Do nothing if the attempt has already exited."""
        attempt_dir = self._attempt(task_id, attempt)
        if await self._run(self._signal_stop, attempt_dir, grace_s) and attempt_dir not in self._kill_timers:
            loop = asyncio.get_running_loop()
            self._kill_timers[attempt_dir] = loop.call_later(grace_s + FORCE_MARGIN_S, self._force_kill, attempt_dir)

    async def wait(self, task_id: str, attempt: int) -> Instance:
        """Wait until the attempt has exited. Raises NotFound if the attempt does not exist."""
        attempt_dir = self._attempt(task_id, attempt)
        while True:
            instance = await self._run(self._wait_for_state, attempt_dir)
            if instance is None:
                raise NotFound(f"attempt {attempt} of task {task_id} does not exist on this node")
            if not instance.running:
                self._cancel_kill_timer(attempt_dir)
                return instance
            await self._wait_for_exit(attempt_dir)

    async def adopt(self) -> tuple[Instance, ...]:
        """List the task attempts that are recorded on disk, so that the agent can resume managing them. The list is
        sorted by task and attempt. Attempts that never started are deleted.
        """
        return await self._run(self._adopt)

    async def remove(self, task_id: str) -> None:
        """Delete the files of a finished task. Raises TemporaryError if the task is running or the files cannot be
        moved.
        """
        async with self._lock(task_id):
            try:
                await self._run(self._remove, self._task_dir(task_id))
            except OSError as error:
                raise TemporaryError(f"cannot remove the files of task {task_id}: {error.strerror}") from error

    async def measure_usage(self, task_ids: Collection[str]) -> Mapping[str, Usage]:
        """Return the resource usage of the tasks. Usage is read from each task's cgroup, or summed over its processes
        as a fallback.
        """
        return await self._run(self._measure, sorted(task_ids))

    async def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        """Yield the logs of the task's latest attempt.

        In follow mode, continue with later attempts until none is running. Raises NotFound.
        """
        number = 0
        if query.previous:
            query = replace(query, follow=False)
        while (attempt_dir := await self._run(self._select_log, task_id, number, query)) is not None:
            number = attempt_dir.number
            reader = await self._run(LogReader, attempt_dir.path, number, query)
            try:
                async with aclosing(self._read(attempt_dir, reader, query.follow)) as chunks:
                    async for chunk in chunks:
                        yield chunk
            finally:
                reader.close()
            query = replace(query, tail_lines=-1)
            if not query.follow:
                return
        if number == 0:
            raise build_no_output_error(task_id, query)

    async def find_image_command(self, spec: TaskSpec) -> tuple[str, ...]:
        """Return an empty tuple, because a process task has no image."""
        return ()

    async def find_healthcheck(self, task_id: str, attempt: int) -> Probe | None:
        """Return None, because a process task has no image."""
        return None

    @asynccontextmanager
    async def exec(self, request: ExecRequest) -> AsyncIterator[ProcessExecution]:
        """Run an additional command inside a running task. The command has the task's user, restrictions, working
        directory and environment.
        """
        attempt = self._attempt(request.attempt.task_id, request.attempt.attempt)
        build_spec = functools.partial(build_exec_spec, attempt, request, self._launcher.new_marker())
        exec_spec = await asyncio.get_running_loop().run_in_executor(self._exec_threads, build_spec)
        streams = ExecStreams(stdin=request.stdin, terminal=request.terminal)
        try:
            launch = await self._launcher.start(exec_spec, streams.child_fds)
            try:
                streams.close_child_fds()
                yield ProcessExecution(launch, streams)
            finally:
                await self._launcher.stop(launch)
        finally:
            streams.close()

    def close(self) -> None:
        """Free the executor's threads, timers and empty cgroups. Tasks keep running, but exec commands are killed."""
        self._launcher.close()
        for handle in self._kill_timers.values():
            handle.cancel()
        for threads in (self._threads, self._exec_threads):
            threads.shutdown(wait=False, cancel_futures=True)
        self._groups.close()

    # --- starting -------------------------------------------------------------------------------

    def _start(self, attempt: Attempt, request: StartRequest) -> Instance:
        try:
            lock = attempt.create()
        except FileExistsError:
            existing = self._wait_for_state(attempt)
            if existing is not None:
                return existing
            attempt.wipe()
            lock = attempt.create()
        try:
            spec, task_dir = request.spec, attempt.path.parent
            rejected_owners: set[int] = set()
            owner = functools.partial(self._uid_reuse.adopt_owner, request, rejected_owners)
            security = resolve_user(spec.security_context, task_dir, request.ports, owner)
            shim_spec = self._build_shim_spec(attempt, request, lock, security)
            self._clean_up_earlier_attempts(attempt)
            with lock_volumes(request, security.run_as_user, find_group(security), rejected_owners) as locks:
                create_task_directories(security, spec.volumes, task_dir)
                write_task_files(request.injected_files, security.run_as_user, find_group(security))
                groups = {group for gpu in request.gpus for group in gpu.groups}
                volume_paths = request.volumes | request.sources
                shim_spec["confinement"] = build_confinement(security, spec.volumes, task_dir, volume_paths, groups)
                group = self._groups.prepare(attempt.task_id, spec.limits, spec.requests)
                if security.run_as_user and is_unprivileged(spec.security_context):
                    self._deny_raw_disks(group)
                shim_spec |= {
                    "entrances": group.procs_files,
                    "deaths_file": group.oom_events_file,
                    "volume_locks": locks,
                }
                self._spawn(attempt, shim_spec, (lock, *locks))
        except BaseException:
            attempt.wipe()
            raise
        finally:
            os.close(lock)
        self._log_links.add(attempt, request.log_name)
        started = attempt.find()
        if started is None:
            raise TemporaryError(f"the supervisor of task {attempt.task_id} did not write its state file")
        return started

    def _deny_raw_disks(self, group: TaskGroup) -> None:
        """Block the task from accessing raw disk devices. A failure is logged once as a warning.

        A failure does not prevent the start, because some kernels and most containers do not support the filter.
        """
        try:
            group.deny_raw_disks()
        except OSError as error:
            if not self._warned_about_disks:
                logger.warning("cannot block raw disk access for unprivileged tasks of the process executor: {}", error)
            self._warned_about_disks = True

    def _build_shim_spec(
        self, attempt: Attempt, request: StartRequest, lock: int, security: SecurityContext
    ) -> dict[str, Any]:
        task_dir = attempt.path.parent
        working_dir = find_working_dir(request, task_dir)
        argv = build_argv(request)
        environment = build_environment(request, task_dir)
        can_run = functools.partial(may_run, user=security.run_as_user, group=security.run_as_group)
        identity = {"task_id": attempt.task_id, "attempt": attempt.number, "ports": dict(request.ports)}
        return {
            "directory": str(attempt.path),
            "work": str(task_dir / "home"),
            "working_dir": request.spec.working_dir,
            "executable": find_executable(argv[0], path=environment["PATH"], working_dir=working_dir, may_run=can_run),
            "argv": argv,
            "env": environment,
            "grace_s": float(request.spec.stop_grace_s),
            "stop_signal": signal_number(request.spec.stop_signal),
            "command_first": request.spec.kill_mode is KillMode.MIXED,
            "memory_limit_mb": request.spec.limits.memory_mb,
            "log_bytes_max": request.spec.log_size_mb * 1024**2 // 2 or self._log_bytes_max,
            "open_files": self._open_files,
            "covers": write_resolver_files(request.resolver, attempt.path),
            "lock": lock,
            "identity": json.dumps(identity)[1:-1],
        }

    def _spawn(self, attempt: Attempt, shim_spec: dict[str, Any], locks: tuple[int, ...]) -> None:
        """Start the task's supervisor process (shim), and wait for it to report whether the command started. Raises
        PermanentError, TemporaryError or OSError.
        """
        self._reap()
        memfd = create_memfd("order")
        with os.fdopen(memfd, "w+b") as spec_file, (attempt.path / "shim.log").open("wb") as log:
            spec_file.write(marshal.dumps((shim_code(), shim_spec)))
            spec_file.flush()
            spec_file.seek(0)
            shim = subprocess.Popen(
                [
                    sys.executable,
                    "-I",
                    "-S",
                    "-c",
                    BOOTSTRAP_SCRIPT,
                    "cloudless-task",
                    f"{attempt.task_id}/{attempt.number}",
                ],
                stdin=spec_file,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd="/",
                env={},
                close_fds=True,
                pass_fds=locks,
                start_new_session=True,
            )
        self._shims[shim.pid] = shim
        assert shim.stdout is not None
        with shim.stdout as pipe:
            poll = select.poll()
            poll.register(pipe, select.POLLIN)
            reply = os.read(pipe.fileno(), 256).decode().split() if poll.poll(START_TIMEOUT_S * 1000) else []
        if reply[:1] == ["started"]:
            return
        if not reply:
            shim.kill()
            shim.wait()
            last_log_line = (
                (attempt.path / "shim.log").read_text(encoding="utf-8", errors="replace").strip().rpartition("\n")[2]
            )
            raise TemporaryError(
                f"the supervisor of task {attempt.task_id} did not start: {last_log_line or 'no response'}"
            )
        shim.wait()
        user = (shim_spec["confinement"] or {}).get("user")
        raise classify_start_error(int(reply[1]), shim_spec["argv"][0], " ".join(reply[2:]), user)

    def _clean_up_earlier_attempts(self, attempt: Attempt) -> None:
        """Kill a task's earlier attempts that are still running, and delete the directories of old attempts.

        An attempt whose state could not be read was abandoned and may still be running. Of the earlier attempts, only
        the latest keeps its logs, so that a task in a crash loop does not fill the disk.
        """
        for number in attempt_numbers(attempt.path.parent):
            if number < attempt.number:
                self._kill_shim(self._attempt(attempt.task_id, number))
            if number <= attempt.number - ATTEMPTS_KEPT:
                shutil.rmtree(attempt.path.parent / str(number), ignore_errors=True)

    # --- finding and stopping -------------------------------------------------------------------

    def _wait_for_state(self, attempt: Attempt) -> Instance | None:
        """Return the state of a task attempt, waiting for the state file if necessary. If its shim is starting, first
        wait for the shim to write the state file.
        """
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while True:
            instance = attempt.find()
            if instance is not None or not attempt.is_locked() or time.monotonic() > deadline_s:
                return instance
            select.select([], [], [], 0.01)

    def _adopt(self) -> tuple[Instance, ...]:
        instances = []
        for task_dir in sorted(self._root.iterdir()) if self._root.is_dir() else ():
            if task_dir.name.startswith(".removed-"):
                shutil.rmtree(task_dir, ignore_errors=True)
                continue
            for number in attempt_numbers(task_dir):
                attempt = self._attempt(task_dir.name, number)
                try:
                    instance = self._wait_for_state(attempt)
                    if instance is not None:
                        instances.append(instance)
                    elif not attempt.is_locked():
                        attempt.wipe()
                except OSError as error:
                    logger.error(
                        "task {task}: cannot read the state of attempt {}: {}", number, error, task=attempt.task_id
                    )
        self._groups.remove_stale(frozenset(os.listdir(self._root)) if self._root.is_dir() else ())
        self._log_links.remove_dangling()
        return tuple(instances)

    def _signal_stop(self, attempt: Attempt, grace_s: float) -> bool:
        state = attempt.read_state()
        if state is None or not state.is_shim_running():
            return False
        with suppress(OSError):
            # Without this file, the shim uses the grace period that it was started with.
            (attempt.path / "grace").write_text(f"{grace_s:.3f}", encoding="ascii")
        return signal_shim(state, signal.SIGTERM)

    def _force_kill(self, attempt: Attempt) -> None:
        self._kill_timers.pop(attempt, None)
        self._threads.submit(self._kill_shim, attempt)

    def _kill_shim(self, attempt: Attempt) -> None:
        state = attempt.read_state()
        if state is not None and signal_shim(state, signal.SIGKILL):
            self._groups.find(attempt.task_id).kill_all()
            kill_leftovers(attempt.task_id, state)

    def _cancel_kill_timer(self, attempt: Attempt) -> None:
        if handle := self._kill_timers.pop(attempt, None):
            handle.cancel()

    async def _wait_for_exit(self, attempt: Attempt) -> None:
        """Wait until the attempt's shim exits. Disk I/O may delay the shim, so the wait also ends shortly after the
        command exits.
        """
        state = await self._run(attempt.read_state)
        if state is None:
            return
        shim, command = open_shim(state), open_command(state)
        try:
            if shim is None:
                return
            if command is not None:
                await wait_until_readable(shim, command)
            await wait_until_readable(shim, timeout_s=SHIM_EXIT_WAIT_S)
        finally:
            for pidfd in (shim, command):
                if pidfd is not None:
                    os.close(pidfd)
        self._reap()

    def _reap(self) -> None:
        """Reap the shim processes that have exited, so that they do not remain as zombies. Only children of this
        process can be reaped.
        """
        for pid, shim in list(self._shims.items()):
            if shim.poll() is not None:
                self._shims.pop(pid, None)

    def _remove(self, task_dir: Path) -> None:
        if not task_dir.is_dir():
            return
        if not all(self._has_finished(self._attempt(task_dir.name, n)) for n in attempt_numbers(task_dir)):
            raise TemporaryError(f"task {task_dir.name} is still running")
        self._groups.find(task_dir.name).remove()
        # Rename first, so that a crash during deletion does not leave a directory that looks like a task.
        renamed = task_dir.with_name(f".removed-{task_dir.name}")
        shutil.rmtree(renamed, ignore_errors=True)
        task_dir.rename(renamed)
        shutil.rmtree(renamed, ignore_errors=True)
        self._log_links.remove_dangling(task_dir.name)

    def _has_finished(self, attempt: Attempt) -> bool:
        """Return whether a task attempt has finished and released the lock on its directory. If the shim is about to
        exit, wait briefly for it.
        """
        deadline_s = time.monotonic() + SHIM_EXIT_WAIT_S
        while attempt.is_locked():
            instance = attempt.find()
            if instance is None or instance.running or time.monotonic() > deadline_s:
                return False
            select.select([], [], [], 0.01)
        return True

    def _measure(self, task_ids: Sequence[str]) -> dict[str, Usage]:
        usages: dict[str, Usage] = {}
        supervised: dict[str, int] = {}
        for task_id in task_ids:
            attempt_dir = self._select_log(task_id, 0, LogQuery())
            instance, state = (
                (attempt_dir.find(), attempt_dir.read_state()) if attempt_dir is not None else (None, None)
            )
            if instance is None or state is None or not instance.running:
                continue
            usage = self._groups.find(task_id).read_usage()
            if UNKNOWN in (usage.cpu_s, usage.memory_bytes):
                supervised[task_id] = state.shim_pid
            usages[task_id] = usage
        if supervised:
            summed = procfs.sum_usage(supervised.values())
            for task_id, pid in supervised.items():
                usages[task_id] = replace(summed[pid], counters=usages[task_id].counters)
        return usages

    # --- output ---------------------------------------------------------------------------------

    def _select_log(self, task_id: str, after: int, query: LogQuery) -> Attempt | None:
        number = query.select_attempt(attempt_numbers(self._task_dir(task_id)), after)
        return self._attempt(task_id, number) if number else None

    async def _read(self, attempt: Attempt, reader: LogReader, follow: bool) -> AsyncGenerator[LogChunk, None]:
        while True:
            # Check before reading, so that output written just before the exit is still read.
            running = follow and await self._run(attempt.is_locked)
            chunks = await self._run(reader.read)
            while chunks:
                for chunk in chunks:
                    yield chunk
                chunks = await self._run(reader.read)
            if not running:
                return
            await asyncio.sleep(FOLLOW_POLL_S)

    # --- helpers --------------------------------------------------------------------------------

    def _task_dir(self, task_id: str) -> Path:
        if not _TASK_ID.fullmatch(task_id):
            raise PermanentError(f"{task_id!r} is not a valid task ID")
        return self._root / task_id

    def _attempt(self, task_id: str, number: int) -> Attempt:
        return Attempt(self._task_dir(task_id) / str(number), task_id, number, self._groups.find)

    def _lock(self, task_id: str) -> asyncio.Lock:
        return self._locks.setdefault(task_id, asyncio.Lock())

    async def _run(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, functools.partial(function, *arguments))
