"""Supervise the process of the local etcd member. The supervisor starts or adopts the process, monitors it, restarts it
after an exit, and stops it.

             start()                   responds               exited
    STOPPED ---------> STARTING ------------------> RUNNING ---------> BACKOFF
       ^                  ^ |          exited                            |
       | stop()           | '-------------------------------------------->|
    (any phase)           '----------------- delay elapsed --------------'
                                          exited, and the log reports the member's removal -> REMOVED (final)

The supervisor guarantees that at most one etcd runs on a data directory whose lock the caller holds, that a member that
cannot start uses almost no resources (see `restart_backoff`), and that a removed member stays down. An etcd that a
killed coordinator left behind is adopted if it runs with the current settings, and is stopped otherwise.

The supervisor makes no membership decisions and does not restart a hung member. `health_probe` reports a hang, and the
caller decides what to do.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Protocol

from cloudless.adapters.etcd_process import logfile
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.disk_reserve import release_reserve_if_full, renew_reserve
from cloudless.adapters.etcd_process.health_probe import is_responsive
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState, last_run_version
from cloudless.adapters.etcd_process.pidfile import ProcessIdentity, find_orphan, identify, write_pidfile
from cloudless.adapters.etcd_process.port_check import require_free
from cloudless.adapters.etcd_process.process import EtcdProcess, build_environment
from cloudless.adapters.etcd_process.raft_progress import detect_truncated_log
from cloudless.adapters.etcd_process.restart_backoff import MemberRestartPolicy, count_failures, restart_delay_s
from cloudless.errors import DataDamaged, MemberFailed, MemberRemoved, StartupError, StoreTimeout
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.flags import MemberConfig, build_argv, gateway_url, strip_bootstrap_flags
from cloudless.etcd.upgrade_paths import check_version_change

MEMORY_LIMIT_BYTES = 160 << 20
_PROBE_PERIOD_S = 0.05
_PROBE_TIMEOUT_S = 1.0
_STOP_GRACE_S = 5.0
_LOG_CHECK_PERIOD_S = 60.0


class Phase(Enum):
    STARTING = "starting"
    RUNNING = "running"
    BACKOFF = "backoff"
    STOPPED = "stopped"
    REMOVED = "removed"


@dataclass(frozen=True, slots=True)
class MemberState:
    """The state of the supervised etcd process.

    `restarts` counts the restarts since `start`. `last_exit` describes the last exit, and is "" before the first exit.
    `last_words` is the last line that etcd logged before it exited on its own.
    `requested_restarts` counts the restarts that did not follow a crash.
    """

    phase: Phase = Phase.STOPPED
    pid: int | None = None
    adopted: bool = False
    restarts: int = 0
    requested_restarts: int = 0
    last_exit: str = ""
    last_words: str = ""


class Log(Protocol):
    def info(self, message: str, /) -> object: ...
    def warning(self, message: str, /) -> object: ...


class MemberSupervisor:
    """Manage the lifecycle of an etcd member's process.

    Call `start`, then run `run` as a task. Call `wait_ready`, `probe`, `restart` and `stop` from the same event loop.
    """

    def __init__(
        self,
        binary: EtcdBinary,
        config: MemberConfig,
        datadir: DataDir,
        *,
        log: Log | None = None,
        policy: MemberRestartPolicy | None = None,
        memory_limit_bytes: int = MEMORY_LIMIT_BYTES,
        on_started: Callable[[int], object] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Create a supervisor without starting etcd.

        `memory_limit_bytes` is a soft limit: Go collects garbage earlier to stay below it. `on_started` is called with
        the PID of each newly started etcd. `environment` contains additional variables for etcd. An etcd that was
        started with additional variables is never adopted, because the resources that they refer to may no longer
        exist.
        """
        self._binary = binary
        self._config = config
        self._datadir = datadir
        self._log: Log = log or logging.getLogger(__name__)
        self._policy = policy or MemberRestartPolicy()
        self._base_environment = build_environment(memory_limit_bytes)
        self._on_started = on_started
        self._extra_environment = dict(environment or {})
        self._process: EtcdProcess | None = None
        self._state = MemberState()
        self._failures = 0
        self._next_start_at_s = 0.0
        self._log_start_bytes = 0
        self._version_recorded = False
        self._disk_error = ""
        self._stopping = asyncio.Event()
        # Held while the process is replaced, so that `run`, `restart` and `stop` never start or stop processes
        # concurrently.
        self._process_lock = asyncio.Lock()

    @property
    def state(self) -> MemberState:
        return self._state

    async def start(self) -> None:
        """Start etcd, or adopt an etcd process that is already using the data directory.

        This returns before etcd responds, so call `wait_ready` next. Raises PortInUse, StartupError, or EtcdRefused if
        this etcd version cannot run on the data of the previous version.
        """
        async with self._process_lock:
            self._stopping.clear()
            self._failures = 0
            self._state = MemberState()
            if not await self._adopt_or_stop_orphan():
                self._spawn()

    async def wait_ready(self, timeout_s: float) -> None:
        """Wait until the etcd member responds.

        Raises MemberFailed with a log excerpt if the process has exited, and MemberRemoved if the member was removed
        from the cluster. Raises StoreTimeout if the process is running but does not respond. A restarted member
        responds only after it has reached a quorum.
        """
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        while (remaining_s := deadline_s - asyncio.get_running_loop().time()) > 0:
            self._raise_if_down()
            if await self.probe(min(_PROBE_TIMEOUT_S, remaining_s)):
                return
            await self._wait_for_exit(self._process, _PROBE_PERIOD_S)
        self._raise_if_down()
        raise StoreTimeout(
            f"etcd is running (pid {self._state.pid}) but did not respond within {timeout_s:g} s",
            hint="etcd is waiting for a quorum, or its process is suspended; see the log file "
            + str(self._datadir.log_file),
        )

    async def run(self) -> None:
        """Supervise etcd until `stop` is called or the member is removed from the cluster.

        Failures of etcd do not raise an exception. Raises DataDamaged if the write-ahead log has become shorter. etcd
        truncates records that it cannot read, and a member that has lost acknowledged entries must not be restarted.
        """
        while not self._stopping.is_set() and self._state.phase is not Phase.REMOVED:
            process = self._process
            if process is None:
                return
            await self._watch(process)
            if self._stopping.is_set():
                return
            async with self._process_lock:
                # If `restart` has replaced the process in the meantime, or has tried to, this exit was intentional.
                if self._process is process and process.ended and self._state.phase is not Phase.BACKOFF:
                    self._record_exit(process)
            await self._restart_when_due(process)

    async def probe(self, timeout_s: float) -> bool:
        """Return whether the etcd member responds. The result is False if it is frozen, hung, still starting or not
        running.
        """
        process = self._process
        if process is None or process.ended:
            return False
        url = gateway_url(self._config, self._binary.version)
        if (
            not await is_responsive(url, self._config.client_tls, timeout_s)
            or process is not self._process
            or process.ended
        ):
            return False
        if self._state.phase is Phase.STARTING:
            self._state = replace(self._state, phase=Phase.RUNNING)
        if not self._version_recorded:
            self._record_version()
        return True

    async def restart(
        self,
        config: MemberConfig | None = None,
        grace_s: float = _STOP_GRACE_S,
        *,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Restart etcd immediately. Pass `config` to apply new settings, such as a new peer URL or new certificates.

        `environment` replaces the additional environment variables, and None keeps them unchanged.

        If etcd cannot be started, `run` retries and `state` contains the reason. Raises MemberFailed if the member has
        been stopped or removed.
        """
        async with self._process_lock:
            if self._state.phase in (Phase.REMOVED, Phase.STOPPED):
                raise MemberFailed(f"cannot restart etcd because its state is {self._state.phase.value}")
            self._config = config or self._config
            self._extra_environment = self._extra_environment if environment is None else dict(environment)
            await self._stop_process(grace_s)
            state = self._state
            self._state = replace(state, restarts=state.restarts + 1, requested_restarts=state.requested_restarts + 1)
            self._try_spawn()

    async def stop(self, grace_s: float = _STOP_GRACE_S) -> None:
        """Stop etcd gracefully. If etcd is still running after `grace_s` seconds, kill it.

        An etcd leader transfers its leadership first. This also makes `run` return.
        """
        self._stopping.set()
        async with self._process_lock:
            await self._stop_process(grace_s)
            if self._state.phase is not Phase.REMOVED:
                self._state = replace(self._state, phase=Phase.STOPPED, pid=None)
            if self._process:
                self._datadir.pidfile.unlink(missing_ok=True)

    # --- starting -------------------------------------------------------------------------------

    async def _adopt_or_stop_orphan(self) -> bool:
        """Adopt or stop an etcd process that an earlier coordinator left running. A process with up-to-date settings is
        adopted. If the settings of the process are outdated, stop it instead.

        Return True if a process was adopted.
        """
        orphan = find_orphan(self._datadir.pidfile, self._config.data_dir)
        process = EtcdProcess.adopt(orphan) if orphan else None
        if orphan is None or process is None:
            return False
        has_extra_environment = self._datadir.environment_marker.exists() or self._extra_environment
        if has_extra_environment or strip_bootstrap_flags(list(orphan.argv)) != strip_bootstrap_flags(self._argv()):
            self._log.warning(
                f"stopping etcd (pid {orphan.pid}) because an earlier coordinator started it with different settings"
            )
            await process.end(_STOP_GRACE_S)
            process.close()
            return False
        self._record_process(orphan)
        self._log_start_bytes = self._log_size_bytes()
        self._set_process(process)
        self._log.info(f"adopted etcd pid {orphan.pid}")
        return True

    def _spawn(self) -> None:
        check_version_change(self._binary.version, last_run_version(self._datadir))
        self._require_free_ports()
        logfile.rotate(self._datadir.log_file)
        self._log_start_bytes = self._log_size_bytes()
        argv = self._argv()
        if release_reserve_if_full(self._datadir):
            self._log.warning(f"deleted {self._datadir.reserve}, because the disk is too full to start etcd")
        try:
            self._record_environment()
            environment = {**self._base_environment, **self._extra_environment}
            process = EtcdProcess.spawn(argv, environment, self._datadir.log_file)
        except OSError as error:
            raise MemberFailed(f"cannot start {argv[0]}: {error.strerror}") from error
        if self._on_started:
            self._on_started(process.pid)
        self._set_process(process)
        identity = identify(process.pid, argv)
        # If the process no longer exists, it failed immediately. `run` or `wait_ready` reports the reason.
        if identity:
            self._record_process(identity)
        self._log.info(f"started etcd version {self._binary.version} as pid {process.pid}")

    def _record_process(self, identity: ProcessIdentity) -> None:
        """Write the PID and other identifying details of the etcd process to the PID file. A write error is only
        logged, because etcd can also be found in the process table.
        """
        self._disk_error = ""
        try:
            write_pidfile(self._datadir.pidfile, identity)
        except OSError as error:
            self._disk_error = error.strerror or str(error)
            self._log.warning(f"cannot write {self._datadir.pidfile}: {error.strerror}")

    def _record_environment(self) -> None:
        """Record in a marker file whether etcd was started with environment variables beyond its base environment. A
        later coordinator does not adopt such a process.
        """
        if self._extra_environment:
            self._datadir.environment_marker.write_text("\n".join(sorted(self._extra_environment)))
        else:
            self._datadir.environment_marker.unlink(missing_ok=True)

    def _set_process(self, process: EtcdProcess) -> None:
        if self._process:
            self._process.close()
        self._process = process
        self._version_recorded = False
        self._state = replace(self._state, phase=Phase.STARTING, pid=process.pid, adopted=process.adopted)

    def _argv(self) -> list[str]:
        return build_argv(str(self._binary.path), self._binary.version, self._config)

    def _record_version(self) -> None:
        """Record the running etcd version in the membership marker file.

        The version is recorded only after etcd responds, so that a version that fails to start does not prevent a
        downgrade. If the disk is full, the write is retried after the next successful probe.
        """
        marker = Marker.read(self._datadir.marker)
        version = str(self._binary.version)
        try:
            if marker.state is not MarkerState.ABSENT and marker.last_etcd_version != version:
                replace(marker, last_etcd_version=version).write(self._datadir.marker)
            self._version_recorded = True
        except OSError as error:
            self._log.warning(f"cannot write {self._datadir.marker}: {error.strerror}")

    def _require_free_ports(self) -> None:
        require_free(self._config.peer_listen_url, "etcd peers")
        require_free(self._config.client_url, "etcd clients")
        if gateway_url(self._config, self._binary.version) != self._config.client_url:
            require_free(gateway_url(self._config, self._binary.version), "etcd clients over HTTP")
        if self._config.metrics_url:
            require_free(self._config.metrics_url, "etcd metrics")

    # --- watching -------------------------------------------------------------------------------

    async def _watch(self, process: EtcdProcess) -> None:
        """Wait until `process` exits or the supervisor stops. Probe the process while it is starting."""
        while not process.ended and not self._stopping.is_set():
            if self._state.phase is Phase.STARTING:
                await self.probe(_PROBE_TIMEOUT_S)
                await self._wait_for_exit(process, _PROBE_PERIOD_S)
            else:
                await asyncio.to_thread(renew_reserve, self._datadir)
                await self._rotate_log()
                await self._wait_for_exit(process, _LOG_CHECK_PERIOD_S)

    async def _rotate_log(self) -> None:
        """Rotate etcd's log in a thread, because copying the log can take seconds on a slow disk."""
        try:
            await asyncio.to_thread(logfile.rotate_while_running, self._datadir.log_file)
        except OSError as error:  # for example a full disk; etcd keeps running and the log keeps growing
            self._log.warning(f"cannot rotate {self._datadir.log_file}: {error.strerror}")

    async def _wait_for_exit(self, process: EtcdProcess | None, timeout_s: float) -> None:
        """Wait until `process` exits, `stop` is called or `timeout_s` elapses."""
        waits: list[asyncio.Task[object]] = [asyncio.create_task(self._stopping.wait())]
        if process:
            waits.append(asyncio.create_task(process.wait_for_exit()))
        try:
            await asyncio.wait(waits, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    def _record_exit(self, process: EtcdProcess) -> None:
        removed = logfile.reports_removal(self._datadir.log_file, self._log_start_bytes)
        self._failures = count_failures(self._policy, self._failures, process.ran_s)
        delay_s = restart_delay_s(self._policy, self._failures, random.random())
        self._next_start_at_s = asyncio.get_running_loop().time() + delay_s
        phase = Phase.REMOVED if removed else Phase.BACKOFF
        last_line = logfile.summarize_line(logfile.read_last_line(self._datadir.log_file, self._log_start_bytes))
        if self._disk_error.lower() not in last_line.lower():  # etcd could not log the disk error either
            last_line = f"{self._disk_error}; {last_line}" if last_line else self._disk_error
        self._state = replace(self._state, phase=phase, pid=None, last_exit=process.exit_text, last_words=last_line)
        if removed:
            self._log.warning("etcd exited because this member was removed from the cluster; it will not be restarted")
        else:
            self._log.warning(
                f"etcd (pid {process.pid}) has stopped ({process.exit_text}) and will be restarted in {delay_s:.1f} s"
            )

    async def _restart_when_due(self, process: EtcdProcess) -> None:
        while self._state.phase is Phase.BACKOFF and self._process is process and not self._stopping.is_set():
            await self._wait_for_exit(None, self._next_start_at_s - asyncio.get_running_loop().time())
            async with self._process_lock:
                if self._stopping.is_set() or self._process is not process:
                    return
                await self._require_complete_log()
                self._state = replace(self._state, restarts=self._state.restarts + 1)
                self._try_spawn()

    async def _require_complete_log(self) -> None:
        truncation = await asyncio.to_thread(detect_truncated_log, self._datadir)
        if truncation:
            raise DataDamaged(
                f"etcd has lost part of its write-ahead log: {truncation}",
                hint="restart the coordinator to replace the damaged etcd member; this requires another "
                "running coordinator",
            )

    def _try_spawn(self) -> None:
        """Restart etcd, and schedule a retry with backoff if the process cannot be started. A startup error, such as a
        port that is now in use, counts as another failure.
        """
        try:
            self._spawn()
        except (StartupError, OSError) as error:
            self._failures += 1
            delay_s = restart_delay_s(self._policy, self._failures, random.random())
            self._next_start_at_s = asyncio.get_running_loop().time() + delay_s
            self._state = replace(self._state, phase=Phase.BACKOFF, pid=None, last_exit=str(error), last_words="")
            self._log.warning(f"cannot start etcd: {error}; retrying in {delay_s:.1f} s")

    # --- stopping -------------------------------------------------------------------------------

    async def _stop_process(self, grace_s: float) -> None:
        if self._process:
            await self._process.end(grace_s)
            self._state = replace(self._state, last_exit=self._process.exit_text)
            self._process.close()

    def _raise_if_down(self) -> None:
        if self._process and not self._process.ended:
            return
        if self._process and logfile.reports_removal(self._datadir.log_file, self._log_start_bytes):
            raise MemberRemoved(
                "the cluster has removed this member", hint="delete the member's data and join the cluster again"
            )
        exit_recorded = self._process is None or self._state.phase in (Phase.BACKOFF, Phase.STOPPED)
        exit_reason = self._state.last_exit if exit_recorded else self._process.exit_text if self._process else ""
        log = logfile.excerpt(self._datadir.log_file, self._log_start_bytes)
        raise MemberFailed(f"etcd: {exit_reason or 'not started'}; etcd log:\n{log}")

    def _log_size_bytes(self) -> int:
        return self._datadir.log_file.stat().st_size if self._datadir.log_file.exists() else 0
