"""Control systemd services through `systemctl` and `journalctl`."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cloudless.errors import StartupError

COMMAND_TIMEOUT_S = 120.0
"""The timeout is long because stopping a service waits for its processes to exit."""
LINES_MAX = 12
_LINES_READ = 1000
_SURVIVOR_NOTICE = re.compile("Found left-over process|remains running after unit|indicates unclean termination")
"""systemd logs these lines for each process that outlives a service. They would displace the service's own error."""
BACKOFF_MIN_VERSION = 254
"""The systemd version that introduced RestartSteps."""


@dataclass(frozen=True, slots=True)
class ServiceState:
    """The state of a systemd service.

    `active` is the unit's ActiveState: active, activating, deactivating, inactive or failed. `restarts` counts the
    automatic restarts by systemd. `needs_reload` means that systemd has not loaded the current unit file.
    """

    active: str = "inactive"
    exit_code: int = 0
    restarts: int = 0
    enabled: bool = False
    needs_reload: bool = False
    pid: int = 0

    @property
    def is_running(self) -> bool:
        return self.active == "active"

    @property
    def is_stopped(self) -> bool:
        """Whether the service is stopped and is not about to start."""
        return self.active in ("inactive", "failed")

    @property
    def has_failed(self) -> bool:
        return self.active == "failed"


class Systemd:
    """A client for systemd on the local host. `booted` is a directory that exists only if systemd is running."""

    def __init__(self, booted: Path) -> None:
        self._booted = booted

    @property
    def is_available(self) -> bool:
        return self._booted.is_dir() and shutil.which("systemctl") is not None

    @property
    def supports_backoff(self) -> bool:
        """Whether this systemd version supports exponential backoff between restarts."""
        match = re.match(r"systemd (\d+)", self._systemctl("--version", may_fail=True)) if self.is_available else None
        return match is None or int(match[1]) >= BACKOFF_MIN_VERSION

    def start(self, unit: str, *, unit_changed: bool, stop_timeout_s: float | None = None) -> None:
        """Enable and restart a systemd service. Raises StartupError.

        systemd is reloaded only if necessary, because a reload revokes the GPU access of running NVIDIA containers.
        The old process is killed after `stop_timeout_s`, if that is set.
        """
        state = self.read_state(unit)
        if not state.enabled:
            self.enable(unit)
        if unit_changed or state.needs_reload:
            self._systemctl("daemon-reload")
        self._systemctl("reset-failed", unit, may_fail=True)
        if stop_timeout_s is None or not state.pid:
            self._systemctl("restart", unit)
            return
        timer = threading.Timer(stop_timeout_s, self._kill_old_process, (unit, state.pid))
        timer.start()
        try:
            self._systemctl("restart", unit)
        finally:
            timer.cancel()

    def _kill_old_process(self, unit: str, pid: int) -> None:
        with suppress(ProcessLookupError, StartupError):
            if self.read_state(unit).pid == pid:
                os.kill(pid, signal.SIGKILL)

    def enable(self, unit: str) -> None:
        """Enable a service so that it starts at boot. Raises StartupError."""
        self._systemctl("enable", "--quiet", "--no-reload", unit)

    def stop(self, unit: str) -> None:
        """Stop and disable a service. Raises StartupError."""
        self._systemctl("disable", "--quiet", "--now", unit)

    def unload(self, unit: str) -> None:
        """Remove a deleted unit from systemd's state. This reloads systemd and clears the unit's failed state."""
        self._systemctl("daemon-reload")
        self._systemctl("reset-failed", unit, may_fail=True)

    def read_state(self, unit: str) -> ServiceState:
        """Return the current state of a service."""
        names = "ActiveState,ExecMainStatus,NRestarts,UnitFileState,NeedDaemonReload,MainPID"
        output = self._systemctl("show", "--property", names, unit, may_fail=True)
        properties = dict(line.partition("=")[::2] for line in output.splitlines())
        return ServiceState(
            properties.get("ActiveState", "inactive"),
            _parse_int(properties.get("ExecMainStatus", "")),
            _parse_int(properties.get("NRestarts", "")),
            properties.get("UnitFileState") == "enabled",
            properties.get("NeedDaemonReload") == "yes",
            _parse_int(properties.get("MainPID", "")),
        )

    def read_log_tail(self, unit: str) -> str:
        """Return the last lines of a service's log, or "" if the log cannot be read."""
        command = ["journalctl", "--unit", unit, f"--lines={_LINES_READ}", "--output", "cat", "--no-pager", "--quiet"]
        try:
            lines = run(command).stdout.decode(errors="replace").strip().splitlines()
        except StartupError:
            return ""
        return "\n".join([line for line in lines if not _SURVIVOR_NOTICE.search(line)][-LINES_MAX:])

    def _systemctl(self, *arguments: str, may_fail: bool = False) -> str:
        command = ["systemctl", *arguments]
        result = run(command)
        if result.returncode and not may_fail:
            stderr = result.stderr.decode(errors="replace").strip()
            raise StartupError(f"`{' '.join(command)}` failed: {stderr or f'exit code {result.returncode}'}")
        return result.stdout.decode(errors="replace")


def run(command: Sequence[str]) -> subprocess.CompletedProcess[bytes]:
    """Run a systemd command and wait for it to exit. Raises StartupError if it cannot start or times out."""
    try:
        return subprocess.run(command, capture_output=True, timeout=COMMAND_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise StartupError(f"`{' '.join(command)}` failed: {error}") from error


def _parse_int(text: str) -> int:
    return int(text) if text.isdigit() else 0
