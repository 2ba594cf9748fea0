"""Define the names, ports, capacities, directories and process environments of a dev cluster.

::

    coordinator-N   gRPC 8080 + 2(N-1)   HTTP 8081 + 2(N-1)   metrics 9089+N   raft 3009+N   etcd client 3019+N
                    enrollment 8069+N (with TLS only)   DNS 8052+N
    agent-N         gRPC 8090 + N                             metrics 9100+N
                    once a route exists: HTTP 8179+N   HTTPS 8442+N

`--port-offset` is added to every port, so that several clusters can run on one machine. This module is pure and does
not start any process.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import cloudless

HOST = "127.0.0.1"
DEFAULT_STATE_DIR = Path(".cloudless/dev")
FORMER_CONTEXT = "former-context"
"""The file that stores which context was current before the dev cluster started."""
_INHERITED_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")
# Agents use these variables to locate or download Caddy.
_CADDY_VARIABLES = ("CLOUDLESS_CADDY_BIN", "CLOUDLESS_CADDY_RELEASE_URL", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE")
_RESTIC_SETTINGS = ("RESTIC_BIN", "RESTIC_RELEASE_URL")
# Logging and tracing settings are passed through, because users try them out on a dev cluster.
_OBSERVABILITY = ("LOG_FORMAT", "OTLP_ENDPOINT", "TRACE_RATIO")


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorPlan:
    """The name and ports of one dev coordinator. The ports already include the port offset."""

    name: str
    api_port: int
    http_port: int
    metrics_port: int
    raft_port: int
    etcd_port: int
    enrol_port: int
    dns_port: int

    @property
    def ports(self) -> dict[str, int]:
        return {
            "api": self.api_port,
            "http": self.http_port,
            "metrics": self.metrics_port,
            "raft": self.raft_port,
            "etcd": self.etcd_port,
            "enrol": self.enrol_port,
            "dns": self.dns_port,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentPlan:
    """The name, ports and advertised capacity of one dev agent."""

    name: str
    api_port: int
    metrics_port: int
    proxy_http_port: int
    proxy_https_port: int
    zone: str
    type: str
    cpu_cores: int
    memory_mb: int
    storage_gb: int
    bandwidth_mbps: int

    @property
    def ports(self) -> dict[str, int]:
        return {"api": self.api_port, "metrics": self.metrics_port}


Plan = CoordinatorPlan | AgentPlan

#  zone      type      cores  MB    GB  Mbps
_AGENTS = (
    ("zone-a", "server", 2, 2048, 10, 100),
    ("zone-b", "server", 4, 4096, 20, 200),
    ("zone-a", "edge", 1, 1024, 5, 50),
)


@dataclass(frozen=True, slots=True)
class Layout:
    """The configuration of a dev cluster in `state_dir`. Without `tls`, traffic is plaintext and for loopback only."""

    state_dir: Path
    port_offset: int
    coordinators: tuple[CoordinatorPlan, ...]
    agents: tuple[AgentPlan, ...]
    tls: bool = False

    @property
    def plans(self) -> tuple[Plan, ...]:
        return (*self.coordinators, *self.agents)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(plan.name for plan in self.plans)

    @property
    def api_addresses(self) -> tuple[str, ...]:
        """Return the API addresses of all coordinators."""
        return tuple(f"{HOST}:{c.api_port}" for c in self.coordinators)

    @property
    def enrol_addresses(self) -> tuple[str, ...]:
        return tuple(f"{HOST}:{c.enrol_port}" for c in self.coordinators)

    @property
    def bootstrap_file(self) -> Path:
        """The path of the coordinators' bootstrap file, which exists only if the cluster uses TLS."""
        return self.state_dir / "founding"

    @property
    def admin_dir(self) -> Path:
        """The directory that stores the context and identity of the cluster's admin user."""
        return self.state_dir / "admin"

    def token_file(self, name: str) -> Path:
        return self.state_dir / name / "token"

    def command(self, arguments: str) -> str:
        """Return a `cloudless dev` command line for this cluster, including `--state-dir` if necessary."""
        flag = (
            "" if self.state_dir == DEFAULT_STATE_DIR.resolve() else f" --state-dir {shlex.quote(str(self.state_dir))}"
        )
        return f"cloudless dev {arguments}{flag}"

    @property
    def record_file(self) -> Path:
        return self.state_dir / "state.json"

    @property
    def ports_file(self) -> Path:
        """Return the path of the file that stores the dev cluster's `--port-offset` value. It is kept with the data,
        because etcd members record ports.
        """
        return self.state_dir / "port-offset"

    def plan(self, name: str) -> Plan:
        """Return the launch configuration of the named coordinator or agent. Raises KeyError."""
        return {plan.name: plan for plan in self.plans}[name]

    def data_dir(self, name: str) -> Path:
        return self.state_dir / name / "data"

    def log_file(self, name: str) -> Path:
        return self.state_dir / name / f"{name}.log"

    def argv(self, name: str) -> list[str]:
        role = "coordinator" if isinstance(self.plan(name), CoordinatorPlan) else "agent"
        return [sys.executable, "-m", "cloudless.cli.main", role, "run"]

    def environment(self, name: str, environ: Mapping[str, str], etcd_binary: str) -> dict[str, str]:
        """Return the environment variables for a dev cluster process. They consist of the process's settings and a few
        inherited variables.
        """
        plan = self.plan(name)
        settings = self._coordinator(plan, etcd_binary) if isinstance(plan, CoordinatorPlan) else self._agent(plan)
        settings |= {
            "TLS_ENABLED": "true" if self.tls else "false",
            "NODE_ID": name,
            "DATA_DIR": str(self.data_dir(name)),
            "LOG_LEVEL": "INFO",
        }
        passed_through = _OBSERVABILITY + _RESTIC_SETTINGS
        settings |= {key: value for key in passed_through if (value := environ.get(f"CLOUDLESS_{key}"))}
        if isinstance(plan, AgentPlan):
            settings |= _find_engine(environ)
        caddy_variables = {
            k: v for k, v in environ.items() if k.upper() in _CADDY_VARIABLES and isinstance(plan, AgentPlan)
        }
        return {
            **_inherit_environment(environ),
            **caddy_variables,
            **{f"CLOUDLESS_{key}": value for key, value in settings.items()},
        }

    def _coordinator(self, plan: CoordinatorPlan, etcd_binary: str) -> dict[str, str]:
        return {
            # No coordinator is special, so any coordinator that loses its data directory can rejoin the cluster.
            # Joining one by one would also be slower: etcd adds a member only after 5 s of healthy connections.
            "BOOTSTRAP_EXPECT": str(len(self.coordinators)),
            "RAFT_JOIN_ADDR": ",".join(self.api_addresses),
            "BIND_ADDR": f"{HOST}:{plan.api_port}",
            "ADVERTISE_ADDR": f"{HOST}:{plan.api_port}",
            "HTTP_ADDR": f"{HOST}:{plan.http_port}",
            "METRICS_ADDR": f"{HOST}:{plan.metrics_port}",
            "RAFT_ADDR": f"{HOST}:{plan.raft_port}",
            "ETCD_CLIENT_ADDR": f"{HOST}:{plan.etcd_port}",
            "ENROL_ADDR": f"{HOST}:{plan.enrol_port}",
            "DNS_ADDR": f"{HOST}:{plan.dns_port}",
            **({"BOOTSTRAP_FILE": str(self.bootstrap_file)} if self.tls else {}),
            **({"ETCD_BIN": etcd_binary} if etcd_binary else {}),
        }

    def _agent(self, plan: AgentPlan) -> dict[str, str]:
        return {
            "NODE_NAME": plan.name,
            "NODE_TYPE": plan.type,
            "COORDINATOR_ADDR": ",".join(self.api_addresses),
            "ENROL_AT": ",".join(self.enrol_addresses),
            **({"JOIN_TOKEN_FILE": str(self.token_file(plan.name))} if self.tls else {}),
            "AGENT_ADDR": f"{HOST}:{plan.api_port}",
            "METRICS_ADDR": f"{HOST}:{plan.metrics_port}",
            "PROXY_HTTP_PORT": str(plan.proxy_http_port),
            "PROXY_HTTPS_PORT": str(plan.proxy_https_port),
            "REGION": "local",
            "ZONE": plan.zone,
            "CPU_CORES": str(plan.cpu_cores),
            "MEMORY_MB": str(plan.memory_mb),
            "STORAGE_GB": str(plan.storage_gb),
            "BANDWIDTH_MBPS": str(plan.bandwidth_mbps),
            # The agents share one machine, so they would otherwise all allocate the same GPUs.
            **({} if plan == self.agents[0] else {"GPUS": "0"}),
            # A dev cluster should leave nothing running. On a server, tasks outlive their agent.
            "STOP_TASKS_ON_EXIT": "true",
        }


def build_layout(state_dir: Path, port_offset: int = 0, *, tls: bool = False) -> Layout:
    """Return the default dev cluster layout, with every port shifted by `port_offset`."""
    coordinators = tuple(
        CoordinatorPlan(
            name=f"coordinator-{n + 1}",
            api_port=8080 + 2 * n + port_offset,
            http_port=8081 + 2 * n + port_offset,
            metrics_port=9090 + n + port_offset,
            raft_port=3010 + n + port_offset,
            etcd_port=3020 + n + port_offset,
            enrol_port=8070 + n + port_offset,
            dns_port=8053 + n + port_offset,
        )
        for n in range(3)
    )
    agents = tuple(
        AgentPlan(
            name=f"agent-{n}",
            api_port=8090 + n + port_offset,
            metrics_port=9100 + n + port_offset,
            proxy_http_port=8179 + n + port_offset,
            proxy_https_port=8442 + n + port_offset,
            zone=zone,
            type=kind,
            cpu_cores=cores,
            memory_mb=memory,
            storage_gb=storage,
            bandwidth_mbps=bandwidth,
        )
        for n, (zone, kind, cores, memory, storage, bandwidth) in enumerate(_AGENTS, 1)
    )
    return Layout(state_dir.resolve(), port_offset, coordinators, agents, tls)


def _find_engine(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the DOCKER_HOST value of the user's local Docker daemon. Remote daemons are ignored."""
    docker_host = environ.get("DOCKER_HOST", "")
    host = environ.get("CLOUDLESS_DOCKER_HOST") or (docker_host if docker_host.startswith("unix:///") else "")
    return {"DOCKER_HOST": host} if host else {}


def _inherit_environment(environ: Mapping[str, str]) -> dict[str, str]:
    inherited = {k: v for k, v in environ.items() if k in _INHERITED_VARIABLES or k.startswith("XDG_")}
    root = Path(cloudless.__path__[0]).parent
    if not root.is_relative_to(sys.prefix):
        # When running from an uninstalled checkout, child processes need its path because they start elsewhere.
        inherited["PYTHONPATH"] = str(root)
    return inherited
