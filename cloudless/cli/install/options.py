"""Convert the options of the `install` commands to service settings.

The sources of a setting have this order of precedence:

1. A command-line option overrides everything else, including the settings file.
2. A value in the settings file is kept, regardless of who wrote it.
3. A value detected from the host is used only if neither of the other sources sets it.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.adapters.host.local_address import find_default_address, find_local_address
from cloudless.cli.install.proxy_settings import PROXY_VARIABLES
from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.core.cluster.seeds.addresses import join_address, parse_host, split_address
from cloudless.core.cluster.seeds.seeds import parse_seeds
from cloudless.core.text.environment import PREFIX
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadSettings, FieldViolation, InvalidSpec
from cloudless.settings import known_settings

API_PORT, AGENT_PORT, RAFT_PORT = 8080, 8090, 3000
_GENERIC_HOST_NAMES = ("localhost", "localhost.localdomain")
_NODE_ID_SETTINGS = frozenset(f"{PREFIX}{name}" for name in ("NODE_ID", "RAFT_ID"))
_ADDRESS_SETTINGS = frozenset(
    f"{PREFIX}{name}" for name in ("BIND_ADDR", "ADVERTISE_ADDR", "RAFT_ADDR", "RAFT_BIND_ADDR")
)
_SHARED_SETTINGS = frozenset(f"{PREFIX}{name}" for name in ("LOG_LEVEL", "LOG_FORMAT", "OTLP_ENDPOINT", "TRACE_RATIO"))
"""The shared settings that should have the same value for a coordinator and an agent on the same host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallOptions:
    """The options of an `install` command.

    `join` lists the coordinator addresses of the cluster to join. If it is empty, a coordinator bootstraps a new
    cluster, unless it already belongs to one. `settings` holds the values that the user specified, and `detected` holds
    the values that were detected automatically. Both are keyed by the full setting name. `free_ports` selects the
    uncommon ports for a new coordinator.
    """

    role: str
    join: tuple[str, ...] = ()
    name: str = ""
    address: str = ""
    free_ports: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    detected: Mapping[str, str] = field(default_factory=dict)

    def to_settings(self, existing: Mapping[str, str]) -> dict[str, str]:
        """Convert the command-line options of `install` to service settings.

        An address without a port keeps its port from the `existing` settings, unless the listen port changes. Raises
        InvalidSpec.
        """
        default_port, listen_setting = (
            (API_PORT, "BIND_ADDR") if self.role == COORDINATOR else (AGENT_PORT, "AGENT_ADDR")
        )
        listen_port = _port_of(existing, listen_setting) or default_port
        default_port = _port_of(existing, "ADVERTISE_ADDR") or listen_port
        result = dict(self.settings)
        if default_port == listen_port and (new_port := _port_of(self.settings, listen_setting)):
            default_port = new_port  # The port is not forwarded, so the advertised port must follow the listen port.
            if _port_of(existing, "ADVERTISE_ADDR"):
                host = existing[f"{PREFIX}ADVERTISE_ADDR"].rpartition(":")[0]
                result.setdefault(f"{PREFIX}ADVERTISE_ADDR", f"{host}:{new_port}")
        if self.name:
            result[f"{PREFIX}NODE_ID"] = self.name
        if self.join:
            result[f"{PREFIX}{'RAFT_JOIN_ADDR' if self.role == COORDINATOR else 'COORDINATOR_ADDR'}"] = ",".join(
                self.join
            )
        if self.address:
            host, port = parse_own_address(self.address, default_port)
            result[f"{PREFIX}ADVERTISE_ADDR"] = join_address(host, port)
            if self.role == COORDINATOR:
                result.setdefault(
                    f"{PREFIX}RAFT_ADDR", join_address(host, _port_of(existing, "RAFT_ADDR") or RAFT_PORT)
                )
            if port != default_port or ":" in host:
                listening = _listen_settings(self.role, host, port)
                preserved = {name for name in listening if existing.get(name) and name != f"{PREFIX}{listen_setting}"}
                result = {name: listening[name] for name in listening if name not in preserved} | result
        return result


def _port_of(existing: Mapping[str, str], name: str) -> int:
    """Return the port of the address in the setting `name`, or 0 if it has no port."""
    port = existing.get(f"{PREFIX}{name}", "").rpartition(":")[2]
    return int(port) if port.isdecimal() else 0


def parse_own_address(text: str, port: int) -> tuple[str, int]:
    """Parse IP[:PORT] into a host and a port. Raises InvalidSpec."""
    try:
        bare = text.strip("[]")
        if bare.count(":") > 1 and "]:" not in text:  # an IPv6 address without a port
            return parse_host(f"[{bare}]"), port
        return split_address(text if ":" in text else f"{text}:{port}")
    except ValueError as error:
        raise InvalidSpec([FieldViolation("--address", str(error))]) from error


def parse_join_addresses(texts: Sequence[str]) -> tuple[str, ...]:
    """Parse the `--join` values into a list of coordinator addresses. Raises InvalidSpec."""
    try:
        return tuple(str(seed) for seed in parse_seeds(",".join(texts)))
    except ValueError as error:
        raise InvalidSpec([FieldViolation("--join", str(error))]) from error


def read_settings(texts: Sequence[str], roles: Sequence[str]) -> dict[str, str]:
    """Parse NAME=VALUE pairs into settings. The CLOUDLESS_ prefix is optional, and is not added to proxy variables.

    Raises InvalidSpec or BadSettings.
    """
    settings, problems = {}, []
    for text in texts:
        name, equals, value = text.partition("=")
        full_name = PREFIX + name.strip().upper().removeprefix(PREFIX)
        if (
            not equals
            or not re.fullmatch(r"[A-Z]\w*", full_name.removeprefix(PREFIX), re.ASCII)
            or re.search(r"[\x00-\x1f\x7f]", value)
        ):
            raise InvalidSpec(
                [FieldViolation("--set", f"must be NAME=VALUE on one line, such as ZONE=a, not {text!r}")]
            )
        if full_name in known_settings() and not any(full_name in known_settings(role) for role in roles):
            other = AGENT if COORDINATOR in roles else COORDINATOR
            problems.append(
                FieldViolation(
                    full_name, f"this setting applies only to the {other} service, not to the {roles[0]} service"
                )
            )
        bare_name = full_name.removeprefix(PREFIX)
        settings[bare_name if bare_name in PROXY_VARIABLES else full_name] = value.strip()
    if problems:
        raise BadSettings(problems)
    return settings


def split_settings(settings: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Split a host's settings into coordinator settings and agent settings.

    A setting that both support, such as a port or a directory, applies only to the coordinator, unless it should have
    the same value for both.
    """
    for_agent = known_settings(AGENT) - known_settings(COORDINATOR)
    coordinator = {name: value for name, value in settings.items() if name not in for_agent}
    for_agent |= {*_SHARED_SETTINGS, *PROXY_VARIABLES}
    return coordinator, {name: value for name, value in settings.items() if name in for_agent}


def resolve_settings(options: InstallOptions, existing: Mapping[str, str]) -> dict[str, str]:
    """Merge the command-line options, the `existing` settings and the detected defaults into the settings for a
    coordinator or an agent.

    Raises InvalidSpec.
    """
    explicit = {**{name: value for name, value in existing.items() if value}, **options.to_settings(existing)}
    detected = dict(options.detected)
    if not explicit.keys() & _NODE_ID_SETTINGS and not detected.keys() & _NODE_ID_SETTINGS:
        detected[f"{PREFIX}NODE_ID"] = find_host_name()
    if options.role == COORDINATOR and not explicit.keys() & _ADDRESS_SETTINGS:
        detected |= _find_addresses(options.join)
    if options.role == COORDINATOR and options.address:
        host, port = parse_own_address(explicit[f"{PREFIX}RAFT_ADDR"], RAFT_PORT)
        detected[f"{PREFIX}RAFT_BIND_ADDR"] = f"{_wildcard_address(host)}:{port}"
    if options.role == AGENT and f"{PREFIX}COORDINATOR_ADDR" not in {**explicit, **detected}:
        raise InvalidSpec([FieldViolation("--join", "a coordinator address is required to join the cluster")])
    return {**detected, **explicit}


def _find_addresses(join: Sequence[str]) -> dict[str, str]:
    """Detect the addresses at which other hosts can reach a coordinator on this host."""
    host = (find_local_address(join) if join else "") or find_default_address() or "127.0.0.1"
    return {
        f"{PREFIX}ADVERTISE_ADDR": join_address(host, API_PORT),
        f"{PREFIX}RAFT_ADDR": join_address(host, RAFT_PORT),
        f"{PREFIX}RAFT_BIND_ADDR": f"{_wildcard_address(host)}:{RAFT_PORT}",
        **(_listen_settings(COORDINATOR, host, API_PORT) if ":" in host else {}),
    }


def _wildcard_address(host: str) -> str:
    """Return the wildcard address for the address family of `host`.

    The service cannot bind to `host` itself, because that address may be assigned after the service starts at boot, or
    may belong to a router.
    """
    return "[::]" if ":" in host else "0.0.0.0"


def _listen_settings(role: str, host: str, port: int) -> dict[str, str]:
    """Return the settings that specify a service's listen addresses. Other hosts connect to the service at `host`."""
    if role == AGENT:
        ports = {"AGENT_ADDR": port, "METRICS_ADDR": 9092}
    else:
        ports = {"BIND_ADDR": port, "HTTP_ADDR": 8081, "METRICS_ADDR": 9090, "ENROL_ADDR": ENROL_PORT}
    return {f"{PREFIX}{name}": f"{_wildcard_address(host)}:{port}" for name, port in ports.items()}


def find_host_name() -> str:
    """Derive a node ID from the host name. Raises InvalidSpec if the host name is empty or "localhost"."""
    name = re.sub(r"[^a-z0-9.-]+", "-", socket.gethostname().lower()).strip("-.")[:63].rstrip("-.")
    if not name or name in _GENERIC_HOST_NAMES:
        raise InvalidSpec(
            [FieldViolation("--name", "cannot derive a unique node name from the host name; specify a name")]
        )
    return name
