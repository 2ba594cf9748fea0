"""Parse the output of `docker inspect` to get a container's owner, state and exit status."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from cloudless.adapters.docker.container_config import (
    LABEL_AGENT,
    LABEL_ATTEMPT,
    LABEL_PORTS,
    LABEL_TASK,
    MIB,
    container_name,
)
from cloudless.adapters.host.procfs import start_ticks
from cloudless.core.model import Instance
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters, Usage

SIGNAL_BASE = 128
SIGNAL_HIGHEST = 31
_EXEC_FAILURES = {126: "exit code 126: the command is not executable", 127: "exit code 127: command not found"}
"""Messages for commands that an init process could not run. Without an init process, Docker reports these errors."""
_INIT_NAME = Path("/proc/1/comm")
_INIT_SYSTEMS = ("systemd", "init", "openrc-init", "runit")
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGKILL, signal.SIGINT, signal.SIGQUIT)
_EXIT_CODE_LOST = 255
"""The exit code that Docker records for a container that has disappeared, for example in a power failure."""


@dataclass(frozen=True, slots=True)
class Container:
    """The parsed state of an inspected container.

    `started` is False if the container has not run its current attempt, and `restarted` is True if it has run an
    earlier one. `owner` is the ID of the agent that created it.

    `suspected_oom` is set if the container was killed and may have run out of memory. It is the message to report until
    the engine confirms the cause. The engine receives OOM events separately from exit events. An OOM event may arrive
    later, or never if the container ran out of memory right after its start.
    """

    id: str
    owner: str
    started: bool
    suspected_oom: str
    stop_signal: str
    instance: Instance
    paused: bool = False
    restarted: bool = False


def read_container(document: Mapping[str, Any], now_ms: int) -> Container | None:
    """Parse the `docker inspect` output for a container. Return None if the labels do not identify a task attempt.

    Docker does not distinguish a process that was killed by signal N from one that exited with code 128 + N. Both are
    reported as killed by the signal. Docker's timestamps use the wall clock.
    """
    config, state = document.get("Config") or {}, document.get("State") or {}
    labels = config.get("Labels") or {}
    row = {"Labels": labels, "Names": [document.get("Name") or ""]}
    try:
        task_id, attempt = labels[LABEL_TASK], read_attempt(row)
    except (KeyError, ValueError):
        return None
    running = bool(state.get("Running"))
    started_ms, finished_ms = _read_ms(state.get("StartedAt")), _read_ms(state.get("FinishedAt"))
    end = {} if running else _read_exit_status(document, state, finished_ms)
    until_ms = now_ms if running else finished_ms
    instance = Instance(
        task_id=task_id,
        attempt=attempt,
        running=running,
        pid=int(state.get("Pid") or 0) if running else 0,
        started_at_ms=started_ms,
        ran_s=max(0, until_ms - started_ms) / 1000 if started_ms else 0.0,
        ports=_read_ports(labels.get(LABEL_PORTS, "")),
        hostname=config.get("Hostname") or "",
        **end,
    )
    return Container(
        id=str(document.get("Id", "")),
        owner=labels.get(LABEL_AGENT, ""),
        started=running or started_ms > 0,
        suspected_oom=_describe_suspected_oom(document)
        if instance.signal == signal.SIGKILL and not instance.message
        else "",
        stop_signal=config.get("StopSignal") or "SIGTERM",
        instance=instance,
        paused=bool(state.get("Paused")),
        restarted=is_restarted(row),
    )


def explain_engine_stop(instance: Instance) -> Instance:
    """Add the cause to the exit of a container that ended while Docker was stopping or down."""
    instance = replace(instance, interrupted=not instance.message)
    if instance.message or instance.exit_code == 0:
        return instance
    if _was_terminated(instance):
        return _mark_interrupted(instance, "a stop or restart of Docker")
    status = f"ended by signal {instance.signal}" if instance.signal else f"exited with code {instance.exit_code}"
    return replace(instance, message=f"{status} while Docker was stopping or down")


def explain_host_stop(instance: Instance) -> Instance:
    """Add the cause to the exit of a container that was started before the host booted and was terminated."""
    if instance.running or instance.message or instance.started_at_ms >= _read_boot_ms():
        return instance
    instance = replace(instance, interrupted=True)
    return _mark_interrupted(instance, "a shutdown or reset of the host") if _was_terminated(instance) else instance


def _read_boot_ms() -> float:
    """Return when the host started. A host that is a system container reboots without a new kernel.

    If the agent has its own container, the first process is no init system, and the tasks outlive it.
    """
    init_s = 0.0
    with suppress(OSError):
        if _INIT_NAME.read_text(errors="replace").strip() in _INIT_SYSTEMS:
            init_s = (start_ticks(1) or 0) / os.sysconf("SC_CLK_TCK")
    return (time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + init_s) * 1000


def explain_external_stop(instance: Instance) -> Instance:
    """Add the cause to the exit of a container that another client of Docker has stopped."""
    status = f"signal {instance.signal}" if instance.signal else f"exit code {instance.exit_code}"
    message = f"the container was stopped through Docker, as with `docker stop` or `docker kill` ({status})"
    return (
        instance if instance.message else replace(instance, message=message, reason_code=ReasonCode.STOPPED_EXTERNALLY)
    )


def explain_suspected_oom(instance: Instance, suspected_oom: str) -> Instance:
    if instance.message or not suspected_oom:
        return instance
    return replace(instance, message=suspected_oom, reason_code=ReasonCode.OUT_OF_MEMORY)


def is_stop_event(event: Mapping[str, Any]) -> bool:
    """Return whether Docker has sent a signal that stops a container, unlike SIGHUP. An OOM kill has no such event."""
    number = (event.get("Actor") or {}).get("Attributes", {}).get("signal")
    return event.get("Action") == "kill" and number in [str(int(stop)) for stop in (*_STOP_SIGNALS, signal.SIGWINCH)]


def _was_terminated(instance: Instance) -> bool:
    return instance.signal in _STOP_SIGNALS or instance.exit_code == _EXIT_CODE_LOST


def _mark_interrupted(instance: Instance, cause: str) -> Instance:
    """Move the exit status into the message. An attempt without an exit status is not recorded as a crash."""
    status = f"signal {instance.signal}" if instance.signal else f"exit code {instance.exit_code}"
    return replace(instance, exit_code=-1, signal=0, message=f"interrupted by {cause} ({status})")


def read_attempt(row: Mapping[str, Any]) -> int:
    """Return the current attempt of a listed container. A restart changes the container's name, but not its labels."""
    first = int(row["Labels"][LABEL_ATTEMPT])
    for name in row_names(row):
        prefix, _, number = name.rpartition("-")
        if prefix == f"cloudless-{row['Labels'][LABEL_TASK]}" and number.isdecimal():
            return int(number)
    return first


def is_restarted(row: Mapping[str, Any]) -> bool:
    return read_attempt(row) != int(row["Labels"][LABEL_ATTEMPT])


def row_name(row: Mapping[str, Any]) -> str:
    """Return the name that the agent has given to an entry in Docker's container list."""
    return container_name(row["Labels"][LABEL_TASK], read_attempt(row))


def row_names(row: Mapping[str, Any]) -> list[str]:
    return [name.removeprefix("/") for name in row.get("Names") or ()]


def read_row(row: Mapping[str, Any]) -> Instance:
    """Build a task's runtime status (an `Instance`) from an entry in Docker's container list. The state is unknown, so
    it is reported as running.
    """
    labels = row["Labels"]
    return Instance(
        task_id=labels[LABEL_TASK],
        attempt=read_attempt(row),
        running=True,
        started_at_ms=int(row.get("Created") or 0) * 1000,
        ports=_read_ports(labels.get(LABEL_PORTS, "")),
    )


def _read_exit_status(document: Mapping[str, Any], state: Mapping[str, Any], finished_ms: int) -> dict[str, Any]:
    code = int(state.get("ExitCode") or 0)
    signal_number = code - SIGNAL_BASE if SIGNAL_BASE < code <= SIGNAL_BASE + SIGNAL_HIGHEST else 0
    return {
        "exit_code": -1 if signal_number else code,
        "signal": signal_number,
        "finished_at_ms": finished_ms,
        "message": _describe_exit(document, state, signal_number),
        "reason_code": ReasonCode.OUT_OF_MEMORY if state.get("OOMKilled") else "",
    }


def _describe_exit(document: Mapping[str, Any], state: Mapping[str, Any], signal_number: int) -> str:
    """Return a message that explains why a container exited abnormally. Return "" after a normal exit."""
    if not state.get("OOMKilled"):
        has_init = (document.get("HostConfig") or {}).get("Init")
        return str(state.get("Error") or "") or (
            _EXEC_FAILURES.get(int(state.get("ExitCode") or 0), "") if has_init else ""
        )
    limit = f" (limit {limit_mb} MB)" if (limit_mb := _limit_mb(document)) else ""
    if signal_number == signal.SIGKILL:
        return f"the task was killed because it ran out of memory{limit}"
    return f"the task exited after one of its processes ran out of memory and was killed{limit}"


def _describe_suspected_oom(document: Mapping[str, Any]) -> str:
    limit_mb = _limit_mb(document)
    return f"the task was killed, possibly because it ran out of memory (limit {limit_mb} MB)" if limit_mb else ""


def _limit_mb(document: Mapping[str, Any]) -> int:
    return int((document.get("HostConfig") or {}).get("Memory") or 0) // MIB


def read_usage(document: Mapping[str, Any]) -> Usage:
    """Return a container's usage and throttling from Docker's statistics. Reclaimable page cache is not counted."""
    cpu_ns = ((document.get("cpu_stats") or {}).get("cpu_usage") or {}).get("total_usage")
    memory = document.get("memory_stats") or {}
    used, stats = memory.get("usage"), memory.get("stats") or {}
    inactive = stats.get("total_inactive_file", stats.get("inactive_file", 0))
    throttling = (document.get("cpu_stats") or {}).get("throttling_data") or {}
    return Usage(
        UNKNOWN if cpu_ns is None else int(cpu_ns) / 1e9,
        UNKNOWN if used is None else max(0, int(used) - int(inactive)),
        ShortageCounters(throttling.get("periods", UNKNOWN), throttling.get("throttled_periods", UNKNOWN)),
    )


def _read_ports(text: str) -> dict[str, int]:
    try:
        return {str(name): int(number) for name, number in json.loads(text or "{}").items()}
    except (ValueError, AttributeError, TypeError):
        return {}


def _read_ms(text: object) -> int:
    """Convert a Docker timestamp to Unix milliseconds. Return 0 for Docker's zero time and for invalid values."""
    try:
        moment = datetime.fromisoformat(str(text))
    except ValueError:
        return 0
    return max(0, round(moment.timestamp() * 1000)) if moment.tzinfo and moment.year > 1970 else 0
