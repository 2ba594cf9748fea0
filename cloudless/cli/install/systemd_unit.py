"""Generate the systemd unit file for a coordinator or an agent.

The unit starts the service at boot and restarts it indefinitely after any failure, except for failures that an operator
must fix. Stopping the unit stops only the main process, because tasks must outlive their agent and etcd must outlive a
crashed coordinator. When the whole host shuts down, the agent stops its tasks itself (`agent.host_shutdown`).
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from cloudless.cli.install.service_paths import AGENT, COORDINATOR, unit_name
from cloudless.errors import StartupError, outcome_of

MARK = "# Written by `cloudless"
CPU_WEIGHT = 5000
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH of the service. It is the same on every distribution, because process tasks inherit it from the agent."""

_UNIT_TEMPLATE = """\
{mark} {role} install`. Reinstalling replaces this file. To customize: systemctl edit {unit}
[Unit]
Description=cloudless {role}
After=network-online.target{after}
Wants=network-online.target
RequiresMountsFor={data}
StartLimitIntervalSec=0

[Service]
Type=exec
Environment=PATH={path}
EnvironmentFile={settings}
ExecStartPre=/bin/sh -c '"$$@" --version >/dev/null || {{ echo "{broken}" >&2; exit 1; }}' sh {command}
# systemd ignores `export` lines and keeps trailing comments, so cloudless also parses the file itself.
ExecStart={command} {role} run --supervised --env-file {settings_argument}
# Stop only this process: {survivors}.
KillMode=process
{shutdown}OOMPolicy=continue
# If memory runs out, the kernel kills tasks first. Tasks do not inherit this value.
OOMScoreAdjust=-900
# Each container competes with this unit at a weight of its own, by default 100. Tasks do not inherit these values.
CPUWeight={cpu_weight}
{io_weight}Restart=always
{pauses}
# Do not restart if the settings are invalid or the host was removed from the cluster.
RestartPreventExitStatus={final}
LimitNOFILE={files}
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"""

_BROKEN_INSTALLATION = (
    "The cloudless program does not start, usually because a distribution upgrade has replaced Python. To repair the "
    "installation, run this on your own machine: cloudless node add {option}root@%H"
)
"""The message that the service logs if the program fails before it can report an error. `%H` is the host name."""

_AGENT_DEPENDENCIES = (
    "network.target",
    "tailscaled.service",
    "remote-fs.target",
    "dbus.service",  # runc manages the scopes of containers through D-Bus
    "docker.service",
    "snap.docker.dockerd.service",
    unit_name(COORDINATOR),
)
"""The units that start before the agent and stop after it, because the agent needs them to stop its tasks.

Containers need no entry. runc creates their scopes without default dependencies, so systemd does not stop them.
"""
_AGENT_SHUTDOWN = """\
# When the host shuts down, the agent stops its tasks and extends TimeoutStopSec for as long as they need.
NotifyAccess=main
TimeoutStopSec=90
"""

_RESTART_BACKOFF = """\
# Restart after one second, then with exponential backoff.
RestartSec=1
RestartSteps=8
RestartMaxDelaySec=30"""
_FIXED_RESTART_DELAY = "RestartSec=1"
"""The restart delay for older systemd versions, which log a warning about unknown keys whenever they load the unit."""


def render_unit(
    role: str,
    program: Sequence[str],
    settings: Path,
    data: Path = Path("/"),
    *,
    supports_backoff: bool = True,
    has_cgroup_v2: bool = True,
) -> str:
    """Return the contents of a unit file that runs `program` with the given settings file.

    `data` is the data directory of the service. `supports_backoff` is whether this host's systemd supports exponential
    backoff between restarts. The text must not depend on the cloudless version (see `Systemd.start`).
    """
    agent = role == AGENT
    return _UNIT_TEMPLATE.format(
        mark=MARK,
        role=role,
        unit=unit_name(role),
        after="".join(f" {unit}" for unit in _AGENT_DEPENDENCIES) if agent else "",
        shutdown=_AGENT_SHUTDOWN if agent else "",
        path=PATH,
        cpu_weight=CPU_WEIGHT,
        # With cgroup v1, removing the last unit with an I/O weight makes systemd delete Docker's blkio cgroups. A
        # downgrade or an uninstallation would then break `docker exec` and health checks in all running containers.
        io_weight="IOWeight=1000\n" if has_cgroup_v2 else "",
        # Without its data directory, the service would start as a new host and exit permanently.
        # The path of an agent's volume pool also keeps the pool mounted until the agent has sent its last snapshots.
        data=_quote_path(str("/" / data / ("pool" if agent else ""))),
        settings=_escape(str(settings)),
        settings_argument=_quote(str(settings)),
        broken=_BROKEN_INSTALLATION.format(option="" if agent else "--coordinator "),
        command=" ".join(map(_quote, program)),
        pauses=_RESTART_BACKOFF if supports_backoff else _FIXED_RESTART_DELAY,
        survivors="tasks keep running while the agent restarts" if agent else "etcd survives a coordinator crash",
        final=outcome_of(StartupError).exit_code,
        # Tasks inherit the soft limit, which programs expect. The agent raises its own limit to the hard limit.
        files="1024:524288" if agent else "524288",
    )


def _escape(text: str) -> str:
    return text.replace("%", "%%")


def _quote(argument: str) -> str:
    """Quote a command-line argument for a systemd unit file."""
    return _quote_path(argument).replace("$", "$$")


def _quote_path(argument: str) -> str:
    plain = _escape(argument).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{plain}"' if any(letter in argument for letter in " \t'\";") else plain
