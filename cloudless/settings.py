"""Read and validate settings from `CLOUDLESS_*` environment variables.

Every setting is declared here once, with its default and meaning. An unknown variable is an error that suggests the
closest known name, because a silently ignored setting can split a deployment into separate clusters. All errors are
reported together. Values are normalized by `core.text.environment`, regardless of how they were set.
"""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from cloudless.core.cluster.seeds.addresses import ANY_HOSTS, join_address, split_address
from cloudless.core.cluster.seeds.common_ports import ADDRESS_GROUPS, move_listeners
from cloudless.core.cluster.seeds.seeds import SeedKind, parse_dns_servers, parse_seed
from cloudless.core.model import Resources
from cloudless.core.tasks.node_features import parse_capabilities, parse_labels
from cloudless.core.text.encodings import decode_key_file
from cloudless.core.text.environment import PREFIX, clean_environment
from cloudless.core.text.setting_parsers import (
    ENROL_PORT,
    choice_reader,
    integer_reader,
    parse_address,
    read_boolean,
    read_cgroup_parent,
    read_container_range,
    read_cores,
    read_dns_domain,
    read_docker_host,
    read_enrol_addresses,
    read_location,
    read_name,
    read_origins,
    read_otlp_endpoint,
    read_ratio,
    read_retention,
    read_seeds,
    read_text,
    seconds_reader,
)
from cloudless.errors import BadSettings, FieldViolation

COORDINATOR_DATA_DIR = Path("/var/lib/cloudless")
AGENT_DATA_DIR = Path("/var/lib/cloudless-agent")
PORT_MARKER = "uncommon-ports"
"""The file in a coordinator's data directory that records that the coordinator has freed the common ports."""
CGROUP_PARENT = "cloudless"
DETECT = -1
"""A sentinel for a capacity value that is detected automatically."""
DOCKER_HOST = "unix:///var/run/docker.sock"


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorSettings:
    """The settings of a coordinator.

    Addresses have the form `host:port`.

    - `advertise_address` is the address at which other hosts reach the API. It defaults to the bind address, with a
      wildcard replaced by the host name. In that case `advertises_host_name` is set, which means that the address
      observed by other hosts takes precedence.
    - `join_addresses` are seed strings (`core.cluster.seeds.seeds`) that resolve to the API of other coordinators.
    - `bootstrap_expect` is the number of coordinators to wait for if none is designated to bootstrap. 0 disables this.
    - `dns_servers` are (address, port) pairs to query instead of the host's resolvers.
    - `rejoin` allows a coordinator whose etcd member was removed to move its old data aside and join as a new member.
    - `node_timeout_s` is the time without a heartbeat after which a node is unreachable. It must be at least three
      heartbeat periods. With more than 333 nodes, both the timeout and the period are extended
      (`core.cluster.heartbeat_period`).
    - `etcd_quota_mb` is the store size at which etcd rejects writes. User writes are rejected from 90% of this size.
    - `raise_priority` gives the coordinator and etcd priority over other processes on a busy host, if permitted.
    - `tls` enables mutual TLS on all connections. The coordinator's credentials are in `identity_dir`, which defaults
      to `identity` in the data directory. `bootstrap_file` contains the CAs that the initial coordinators share.
    - A joining coordinator exchanges `join_token`, or the content of `join_token_file`, for an identity at one of
      `enrol_addresses`. These seeds default to the hosts of `join_addresses`, on port 8070.
    - `enrol_address` is where this coordinator serves clients that have no certificate yet.
    - `backup_key_file` contains the passphrase that encrypts backups. If it is None, backups are not encrypted.
    - `dns_address` is where the coordinator answers DNS queries for workloads, over UDP and TCP, from any client that
      can reach it. An empty value disables this. The names end in `dns_domain` and have a TTL of `dns_ttl_s`. If the
      coordinator's state is older than `dns_stale_max_s`, it refuses queries as long as another coordinator is healthy.
    - `log_format` is `human` or `json` (docs/guides/logs.md).
    - `otlp_endpoint` is the URL that traces are sent to. An empty value disables tracing. `trace_ratio` is the fraction
      of new traces that are sampled, from 0 to 1 (docs/guides/notifications.md).
    - `http_cors_origins` lists the origins whose web pages may call the HTTP API from a browser. List only trusted
      origins, because such a page acts with the certificate of the user who views it.
    """

    node_id: str
    bind_address: str = "0.0.0.0:8080"
    advertise_address: str = ""
    http_address: str = "0.0.0.0:8081"
    metrics_address: str = "0.0.0.0:9090"
    enrol_address: str = f"0.0.0.0:{ENROL_PORT}"
    raft_address: str = ""
    raft_bind_address: str = ""
    etcd_client_address: str = "127.0.0.1:2379"
    bootstrap: bool = False
    bootstrap_expect: int = 0
    join_addresses: tuple[str, ...] = ()
    dns_servers: tuple[tuple[str, int], ...] = ()
    rejoin: bool = False
    data_dir: Path = COORDINATOR_DATA_DIR
    log_level: str = "INFO"
    log_format: str = "human"
    otlp_endpoint: str = ""
    trace_ratio: float = 1.0
    profile: str = "default"
    allow_degraded_etcd: bool = False
    etcd_quota_mb: int = 2048
    raise_priority: bool = True
    heartbeat_period_s: float = 1.0
    node_timeout_s: float = 4.0
    backup_key_file: Path | None = None
    tls: bool = True
    identity_dir: Path = COORDINATOR_DATA_DIR / "identity"
    bootstrap_file: Path | None = None
    join_token: str = field(default="", repr=False)
    join_token_file: Path | None = None
    enrol_addresses: tuple[str, ...] = ()
    dns_address: str = ""
    dns_domain: str = "cloudless"
    dns_ttl_s: int = 5
    dns_stale_max_s: float = 30.0
    http_cors_origins: tuple[str, ...] = ()
    advertises_host_name: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSettings:
    """The settings of an agent.

    `advertise_address` and the TLS, logging and tracing settings have the same meaning as in `CoordinatorSettings`.

    - `coordinators` are seed strings that resolve to the coordinators.
    - `capacity` overrides the detected capacity, except for values that are DETECT.
    - `memory_reserve_mb` is subtracted from the detected memory. If it is too low, tasks can starve the system.
    - `image_retention_s` is how long an unreferenced pulled image is kept. None keeps such images forever.
    - `labels` are added to the detected labels and take precedence. `capabilities` are names defined by the operator.
    - On its first start, the agent exchanges `join_token`, or the content of `join_token_file`, for an identity at one
      of `enrol_addresses`. These seeds default to the hosts of the coordinators, on port 8070.
    - `docker` controls whether tasks may run as containers on the engine at `docker_host` (`unix:///path`). `auto` uses
      the engine if it is available. `true` does the same, but warns while it is unavailable. `false` allows no
      containers other than the existing ones.
    - `cgroup_parent` is the parent of the tasks' cgroups, relative to the mounted hierarchies. `none` disables cgroups
      and therefore resource limits. If it is changed, running tasks keep their cgroups until the host reboots.
    - `proxy_host` and the proxy ports set where routes are served. With "" and 0, the defaults depend on the node's
      mode. An ACME CA always connects to port 80, regardless of these settings.
    - `log_retention_mb` and `log_retention_days` limit the logs that the node retains of finished attempts.
    - `disk_reserve_mb` is the minimum free space on the disk of `data_dir`. Below it, no tasks are started, but running
      tasks continue.
    """

    node_id: str
    node_name: str = ""
    node_type: str = "server"
    coordinators: tuple[str, ...] = ()
    dns_servers: tuple[tuple[str, int], ...] = ()
    listen_address: str = "0.0.0.0:8090"
    advertise_address: str = ""
    metrics_address: str = "0.0.0.0:9092"
    region: str = "local"
    zone: str = ""
    capacity: Resources = field(default_factory=Resources)
    labels: Mapping[str, str] = field(default_factory=dict)
    capabilities: tuple[str, ...] = ()
    data_dir: Path = AGENT_DATA_DIR
    log_level: str = "INFO"
    log_format: str = "human"
    otlp_endpoint: str = ""
    trace_ratio: float = 1.0
    stop_tasks_on_exit: bool = False
    service_network: str = "auto"
    docker: str = "auto"
    docker_host: str = DOCKER_HOST
    container_range: str = "10.219.0.0/16"
    cgroup_parent: str = CGROUP_PARENT
    proxy_host: str = ""
    proxy_http_port: int = 0
    proxy_https_port: int = 0
    proxy_request_log: bool = True
    disk_reserve_mb: int = 64
    memory_reserve_mb: int = DETECT
    image_retention_s: float | None = 86_400.0
    log_retention_mb: int = 256
    log_retention_days: int = 7
    join_token: str = field(default="", repr=False)
    join_token_file: Path | None = None
    enrol_addresses: tuple[str, ...] = ()
    tls: bool = True
    identity_dir: Path = AGENT_DATA_DIR / "identity"
    advertises_host_name: bool = False


def _read_path(text: str) -> Path:
    """Convert a path setting to an absolute path.

    A relative path would not work, because etcd and tasks run in other working directories.
    """
    return Path(text).absolute()


# Logging and tracing settings of coordinators and agents. The CLI also uses the tracing settings.
_OBSERVABILITY: dict[str, tuple[str, Callable[[str], Any]]] = {
    "LOG_LEVEL": ("log_level", choice_reader("DEBUG", "INFO", "WARNING", "ERROR")),
    "LOG_FORMAT": ("log_format", choice_reader("human", "json")),
    "OTLP_ENDPOINT": ("otlp_endpoint", read_otlp_endpoint),
    "TRACE_RATIO": ("trace_ratio", read_ratio),
}

# Maps each variable name, without the prefix, to its field name and parser.
_COORDINATOR: dict[str, tuple[str, Callable[[str], Any]]] = {
    "NODE_ID": ("node_id", read_name),
    "RAFT_ID": ("node_id", read_name),
    "BIND_ADDR": ("bind_address", parse_address),
    "ADVERTISE_ADDR": ("advertise_address", parse_address),
    "HTTP_ADDR": ("http_address", parse_address),
    "METRICS_ADDR": ("metrics_address", parse_address),
    "ENROL_ADDR": ("enrol_address", parse_address),
    "RAFT_ADDR": ("raft_address", parse_address),
    "RAFT_BIND_ADDR": ("raft_bind_address", parse_address),
    "ETCD_CLIENT_ADDR": ("etcd_client_address", parse_address),
    "BOOTSTRAP": ("bootstrap", read_boolean),
    "BOOTSTRAP_EXPECT": ("bootstrap_expect", integer_reader(1, 7)),
    "RAFT_JOIN_ADDR": ("join_addresses", read_seeds),
    "REJOIN": ("rejoin", read_boolean),
    "DNS_SERVER": ("dns_servers", parse_dns_servers),
    "DATA_DIR": ("data_dir", _read_path),
    **_OBSERVABILITY,
    "PROFILE": ("profile", choice_reader("lan", "default", "wan", "slow-disk")),
    "ALLOW_DEGRADED_ETCD": ("allow_degraded_etcd", read_boolean),
    "ETCD_QUOTA_MB": ("etcd_quota_mb", integer_reader(16, 8192)),
    "RAISE_PRIORITY": ("raise_priority", read_boolean),
    "TLS_ENABLED": ("tls", read_boolean),
    "IDENTITY_DIR": ("identity_dir", _read_path),
    "BOOTSTRAP_FILE": ("bootstrap_file", _read_path),
    "FOUNDING_FILE": ("bootstrap_file", _read_path),
    "JOIN_TOKEN": ("join_token", read_text),
    "JOIN_TOKEN_FILE": ("join_token_file", _read_path),
    "ENROL_AT": ("enrol_addresses", read_enrol_addresses),
    "HEARTBEAT_PERIOD": ("heartbeat_period_s", seconds_reader(0.1, 60)),
    "NODE_TIMEOUT": ("node_timeout_s", seconds_reader(0.3, 3600)),
    "DNS_ADDR": ("dns_address", parse_address),
    "DNS_DOMAIN": ("dns_domain", read_dns_domain),
    "DNS_TTL": ("dns_ttl_s", integer_reader(0, 3600)),
    "DNS_STALE_MAX": ("dns_stale_max_s", seconds_reader(1, 86_400)),
    "BACKUP_KEY_FILE": ("backup_key_file", _read_path),
    "HTTP_CORS_ORIGINS": ("http_cors_origins", read_origins),
}
_AGENT: dict[str, tuple[str, Callable[[str], Any]]] = {
    "NODE_ID": ("node_id", read_name),
    "NODE_NAME": ("node_name", read_text),
    "NODE_TYPE": ("node_type", read_location),
    "COORDINATOR_ADDR": ("coordinators", read_seeds),
    "AGENT_ADDR": ("listen_address", parse_address),
    "ADVERTISE_ADDR": ("advertise_address", parse_address),
    "METRICS_ADDR": ("metrics_address", parse_address),
    "JOIN_TOKEN": ("join_token", read_text),
    "JOIN_TOKEN_FILE": ("join_token_file", _read_path),
    "ENROL_AT": ("enrol_addresses", read_enrol_addresses),
    "REGION": ("region", read_location),
    "ZONE": ("zone", read_location),
    "CPU_CORES": ("cpu_millicores", read_cores),
    "MEMORY_MB": ("memory_mb", integer_reader(0, 1 << 30)),
    "STORAGE_GB": ("storage_gb", integer_reader(0, 1 << 30)),
    "BANDWIDTH_MBPS": ("bandwidth_mbps", integer_reader(0, 1 << 30)),
    "GPUS": ("gpus", integer_reader(0, 1024)),
    "LABELS": ("labels", parse_labels),
    "CAPABILITIES": ("capabilities", parse_capabilities),
    "DNS_SERVER": ("dns_servers", parse_dns_servers),
    "DATA_DIR": ("data_dir", _read_path),
    **_OBSERVABILITY,
    "TLS_ENABLED": ("tls", read_boolean),
    "IDENTITY_DIR": ("identity_dir", _read_path),
    "STOP_TASKS_ON_EXIT": ("stop_tasks_on_exit", read_boolean),
    "SERVICE_NETWORK": ("service_network", choice_reader("auto", "false")),
    "DOCKER_ENABLED": ("docker", choice_reader("auto", "true", "false")),
    "CONTAINER_RANGE": ("container_range", read_container_range),
    "DOCKER_HOST": ("docker_host", read_docker_host),
    "PROXY_HOST": ("proxy_host", lambda raw: str(ipaddress.ip_address(raw))),
    "PROXY_HTTP_PORT": ("proxy_http_port", integer_reader(1, 65_535)),
    "PROXY_HTTPS_PORT": ("proxy_https_port", integer_reader(1, 65_535)),
    "PROXY_REQUEST_LOG": ("proxy_request_log", read_boolean),
    "DISK_RESERVE_MB": ("disk_reserve_mb", integer_reader(0, 1 << 20)),
    "LOG_RETENTION_MB": ("log_retention_mb", integer_reader(0, 1 << 20)),
    "LOG_RETENTION_DAYS": ("log_retention_days", integer_reader(1, 3650)),
    "MEMORY_RESERVE_MB": ("memory_reserve_mb", integer_reader(0, 1 << 30)),
    "IMAGE_RETENTION": ("image_retention_s", read_retention),
    "CGROUP_PARENT": ("cgroup_parent", read_cgroup_parent),
}

# Settings that are read by the CLI or by the code that locates the etcd, Caddy and restic binaries.
_SHARED = frozenset(
    {
        "ALLOW_PLAIN_NETWORK",
        "COORDINATORS",
        "NAMESPACE",
        "CONTEXT",
        "CONFIG",
        "LOGIN_TOKEN",
        "CREDENTIAL",
        "CADDY_BIN",
        "CADDY_RELEASE_URL",
        "ETCD_BIN",
        "ETCD_RELEASE_URL",
        "ETCD_RELEASE_SHA256",
        "RESTIC_BIN",
        "RESTIC_RELEASE_URL",
    }
)

# Settings reserved for a later version. They are rejected instead of ignored.
_RESERVED = frozenset({"TLS_CERT", "TLS_KEY", "TLS_CA"})


def read_coordinator_settings(environ: Mapping[str, str] | None = None) -> CoordinatorSettings:
    """Read the coordinator's settings from the environment, and apply the port marker in its data directory.

    Raises BadSettings with all validation errors.
    """
    environ = _normalize_environment(environ)
    values, problems = _parse_settings(environ, _COORDINATOR, _AGENT)
    _require(values, problems, "node_id", "NODE_ID")
    if values.get("bootstrap") and values.get("bootstrap_expect"):
        problems.append(FieldViolation("CLOUDLESS_BOOTSTRAP", "cannot be combined with CLOUDLESS_BOOTSTRAP_EXPECT"))
    expect = values.get("bootstrap_expect", 0)
    if expect and not _can_resolve_to_count(values.get("join_addresses", ()), expect):
        problems.append(
            FieldViolation(
                "CLOUDLESS_RAFT_JOIN_ADDR",
                f"must list all {expect} coordinators (see CLOUDLESS_BOOTSTRAP_EXPECT), including this one. "
                "Alternatively, use a DNS name that resolves to all coordinators: dns+NAME:PORT or srv+NAME",
            )
        )
    period, timeout = values.get("heartbeat_period_s", 1.0), values.get("node_timeout_s", 4.0)
    timeout_min = round(3 * period, 6)  # in floating point, 3 * 0.2 is slightly more than 0.6
    if timeout < timeout_min:
        problems.append(
            FieldViolation("CLOUDLESS_NODE_TIMEOUT", f"must be at least three heartbeat periods ({timeout_min:g} s)")
        )
    listening = {name: values.get(name, "0.0.0.0:0") for name in ("bind_address", "http_address", "metrics_address")}
    _require_loopback(values, problems, listening, environ)
    if problems:
        raise BadSettings(problems)
    _set_default_identity_dir(values, COORDINATOR_DATA_DIR)
    bind = values.setdefault("bind_address", "0.0.0.0:8080")
    values["advertises_host_name"] = not values.get("advertise_address") and split_address(bind)[0] in ANY_HOSTS
    values["advertise_address"] = values.get("advertise_address") or _replace_wildcard_host(bind)
    values["raft_address"] = _replace_wildcard_host(values.get("raft_address") or "0.0.0.0:3000")
    values["raft_bind_address"] = values.get("raft_bind_address") or values["raft_address"]
    return apply_port_marker(CoordinatorSettings(**values))


def apply_port_marker(settings: CoordinatorSettings) -> CoordinatorSettings:
    """Replace the common ports in the settings if the coordinator has freed them."""
    has_marker = os.path.exists(settings.data_dir / PORT_MARKER)
    changes: dict[str, Any] = {**find_port_changes(settings)} if has_marker else {}
    return replace(settings, **changes)


def find_port_changes(settings: CoordinatorSettings) -> dict[str, str]:
    """Return the new value of each field that changes when the coordinator frees the common ports."""
    return move_listeners({name: getattr(settings, name) for group in ADDRESS_GROUPS for name in group})


def read_agent_settings(environ: Mapping[str, str] | None = None) -> AgentSettings:
    """Read the agent's settings from the environment.

    Raises BadSettings with all validation errors.
    """
    environ = _normalize_environment(environ)
    values, problems = _parse_settings(environ, _AGENT, _COORDINATOR)
    _require(values, problems, "node_id", "NODE_ID")
    _require(values, problems, "coordinators", "COORDINATOR_ADDR")
    if values.get("proxy_http_port", 0) == values.get("proxy_https_port"):
        problems.append(FieldViolation(f"{PREFIX}PROXY_HTTPS_PORT", f"must be different from {PREFIX}PROXY_HTTP_PORT"))
    if "memory_mb" in values and "memory_reserve_mb" in values:
        problem = f"cannot be combined with {PREFIX}MEMORY_MB, which sets the exact amount of memory for tasks"
        problems.append(FieldViolation(f"{PREFIX}MEMORY_RESERVE_MB", problem))
    listening = {name: values.get(name, "0.0.0.0:0") for name in ("listen_address", "metrics_address")}
    _require_loopback(values, problems, listening, environ)
    if problems:
        raise BadSettings(problems)
    capacity = Resources(
        cpu_millicores=values.pop("cpu_millicores", DETECT),
        memory_mb=values.pop("memory_mb", DETECT),
        storage_mb=values.pop("storage_gb") * 1024 if "storage_gb" in values else DETECT,
        bandwidth_mbps=values.pop("bandwidth_mbps", DETECT),
        gpus=values.pop("gpus", DETECT),
    )
    _set_default_identity_dir(values, AGENT_DATA_DIR)
    listen = values.setdefault("listen_address", "0.0.0.0:8090")
    values["advertises_host_name"] = not values.get("advertise_address") and split_address(listen)[0] in ANY_HOSTS
    values["advertise_address"] = values.get("advertise_address") or _replace_wildcard_host(listen)
    values["node_name"] = values.get("node_name") or values["node_id"]
    return AgentSettings(capacity=capacity, **values)


def read_trace_settings(environ: Mapping[str, str] | None = None) -> tuple[str, float]:
    """Return the OTLP endpoint and the trace sampling ratio for the CLI.

    The endpoint is empty if tracing is disabled. Raises BadSettings.
    """
    environ = _normalize_environment(environ)
    trace_variables = {
        name: environ[name] for name in (f"{PREFIX}OTLP_ENDPOINT", f"{PREFIX}TRACE_RATIO") if name in environ
    }
    values, problems = _parse_settings(trace_variables, _OBSERVABILITY, {})
    if problems:
        raise BadSettings(problems)
    return values.get("otlp_endpoint", ""), values.get("trace_ratio", 1.0)


def read_token(text: str, file: Path | None) -> str:
    """Read the join token from a setting or from a token file. Return "" if neither is configured.

    Raises BadSettings if the file cannot be read.
    """
    if text or file is None:
        return text
    try:
        return decode_key_file(file.read_bytes()).strip()
    except (OSError, ValueError) as error:
        raise BadSettings([FieldViolation("CLOUDLESS_JOIN_TOKEN_FILE", f"cannot read {file}: {error}")]) from error


def _normalize_environment(environ: Mapping[str, str] | None) -> dict[str, str]:
    return clean_environment(os.environ if environ is None else environ, os.path.expanduser("~"))


def _parse_settings(
    environ: Mapping[str, str],
    parsers: dict[str, tuple[str, Callable[[str], Any]]],
    other_role_parsers: Mapping[str, Any],
) -> tuple[dict[str, Any], list[FieldViolation]]:
    values: dict[str, Any] = {}
    variable_by_field: dict[str, str] = {}
    problems: list[FieldViolation] = []
    for name in sorted(environ):
        if not name.startswith(PREFIX):
            continue
        short_name = name[len(PREFIX) :]
        if short_name in _RESERVED:
            if environ[name].strip().lower() not in ("", "false", "0", "no"):
                problems.append(
                    FieldViolation(
                        name, "is not supported in this version because the cluster issues its own certificates"
                    )
                )
            continue
        if short_name not in parsers:
            if short_name not in other_role_parsers and short_name not in _SHARED:
                problems.append(FieldViolation(name, _describe_unknown_setting(short_name, parsers)))
            continue
        field_name, parse = parsers[short_name]
        try:
            value = parse(environ[name].strip())
        except ValueError as error:
            problems.append(FieldViolation(name, f"{error}, not {environ[name]!r}"))
            continue
        if field_name in values and values[field_name] != value:
            problems.append(
                FieldViolation(
                    name,
                    f"conflicts with {variable_by_field[field_name]}, which is an alias of this setting; set only "
                    "one of them",
                )
            )
        values[field_name] = value
        variable_by_field[field_name] = name
    return values, problems


def known_settings(role: str = "") -> frozenset[str]:
    """Return the names of the supported `CLOUDLESS_*` environment variables. If `role` is given, return only the
    variables for that role.
    """
    names_by_role = {
        "": (*_COORDINATOR, *_AGENT, *_SHARED),
        "coordinator": (*_COORDINATOR, *(name for name in _SHARED if name.startswith("ETCD_")), "ALLOW_PLAIN_NETWORK"),
        "agent": (*_AGENT, "ALLOW_PLAIN_NETWORK"),
    }
    return frozenset(PREFIX + short_name for short_name in names_by_role[role])


def find_unknown_settings(environ: Mapping[str, str]) -> tuple[FieldViolation, ...]:
    """Return a validation error for each unrecognized `CLOUDLESS_*` environment variable."""
    known, environ = {**_COORDINATOR, **_AGENT, **dict.fromkeys(_SHARED | _RESERVED)}, _normalize_environment(environ)
    names = sorted(name[len(PREFIX) :] for name in environ if name.startswith(PREFIX))
    return tuple(
        FieldViolation(PREFIX + short_name, _describe_unknown_setting(short_name, known))
        for short_name in names
        if short_name not in known
    )


def _describe_unknown_setting(short_name: str, known: Mapping[str, Any]) -> str:
    import difflib

    nearest = difflib.get_close_matches(short_name, known, n=1, cutoff=0.6)
    return f"is not a known setting; did you mean {PREFIX}{nearest[0]}?" if nearest else "is not a known setting"


def _require(values: dict[str, Any], problems: list[FieldViolation], field_name: str, short_name: str) -> None:
    if not values.get(field_name) and not any(problem.field == PREFIX + short_name for problem in problems):
        problems.append(FieldViolation(PREFIX + short_name, "must be set"))


def _set_default_identity_dir(values: dict[str, Any], data_dir: Path) -> None:
    values.setdefault("identity_dir", values.get("data_dir", data_dir) / "identity")


def _require_loopback(
    values: dict[str, Any],
    problems: list[FieldViolation],
    listen_addresses: Mapping[str, str],
    environ: Mapping[str, str],
) -> None:
    """Report a validation error if a listener uses a non-loopback address without TLS.

    The operator can explicitly allow this configuration.
    """
    if values.get("tls", True) or environ.get(f"{PREFIX}ALLOW_PLAIN_NETWORK", "").lower() in ("true", "1", "yes"):
        return
    exposed_addresses = [address for address in listen_addresses.values() if not _is_loopback(address)]
    if exposed_addresses:
        problems.append(
            FieldViolation(
                "CLOUDLESS_TLS_ENABLED",
                f"must be true to listen on non-loopback addresses ({', '.join(sorted(set(exposed_addresses)))}); to "
                "allow unencrypted traffic on a trusted private network, set CLOUDLESS_ALLOW_PLAIN_NETWORK=true",
            )
        )


def _is_loopback(address: str) -> bool:
    host, _ = split_address(address)
    return host in ("localhost", "::1") or host.startswith("127.")


def _replace_wildcard_host(address: str) -> str:
    """Replace a wildcard listen address with the local host name. Other hosts may be able to resolve this name."""
    host, port = split_address(address)
    return join_address(socket.gethostname() if host in ANY_HOSTS else host, port)


def _can_resolve_to_count(seeds: tuple[str, ...], expect: int) -> bool:
    """Return whether the join addresses in `seeds` could refer to exactly `expect` coordinators, the number needed to
    bootstrap the cluster.

    Plain addresses are counted. A DNS or SRV seed can resolve to any number of coordinators.
    """
    if any(parse_seed(seed).kind in (SeedKind.DNS, SeedKind.SRV) for seed in seeds):
        return True
    return len(seeds) == expect
