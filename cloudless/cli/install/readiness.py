"""Wait until a newly started service has joined its cluster, and report progress while waiting.

The queries use the service's own identity, so the user who installs the service does not have to be signed in.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import click

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.dev.http_client import get
from cloudless.cli.install.systemd import ServiceState, Systemd
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import reachable_at, split_address
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.errors import CloudlessError, StartupError, Unavailable, WaitTimeout
from cloudless.observability.metrics import AGENT_PREFIX
from cloudless.settings import AgentSettings, CoordinatorSettings, apply_port_marker

POLL_INTERVAL_S = 0.3
QUERY_TIMEOUT_S = 3.0
STANDBY = "standby"
"""The health status of a learner that is ready to be promoted to a voter."""
FAILURES_MAX = 3
"""The start is considered failed if the service exits this many times during the wait."""

CONNECT_BACK_WAIT_S = 3.5
"""The time within which a coordinator reports that it cannot connect to an agent."""
_PRIMARY = f'{AGENT_PREFIX}sessions{{role="primary"}}'
_UNREACHED, _CORDONED = f"{AGENT_PREFIX}unreached", f"{AGENT_PREFIX}cordoned"
_UNREACHABLE_WARNING = (
    "warning: coordinators cannot connect to this node, so task logs, exec and resource usage are unavailable. Open "
    "port {port}, or set --address to a reachable address. Run `cloudless node list` for details"
)
_CORDONED_WARNING = (
    "warning: this node does not receive new tasks because it was cordoned or drained. To make it schedulable "
    "again, run `cloudless node uncordon {node}`"
)

ReadinessCheck = Callable[[], str]
"""A function that returns why a service is not ready, or "" if the service has joined the cluster.

The function raises CloudlessError if the service cannot be queried.
"""


@dataclass(frozen=True, slots=True)
class Service:
    """A systemd service, identified by its unit name."""

    systemd: Systemd
    unit: str
    failures_max: int = FAILURES_MAX

    def read_state(self) -> ServiceState:
        return self.systemd.read_state(self.unit)


def wait_until_joined(service: Service, check: ReadinessCheck, timeout_s: float, report: Callable[[str], None]) -> None:
    """Wait until a newly started coordinator or agent has joined the cluster. The `check` callback reports the
    progress.

    Raises StartupError if the service fails, and WaitTimeout on timeout. Both errors include the last log lines.
    """
    deadline_s, initial_restarts = time.monotonic() + timeout_s, service.read_state().restarts
    while True:
        state = service.read_state()
        if state.has_failed or state.restarts - initial_restarts >= service.failures_max:
            # systemd resets the exit code when it restarts the service.
            cause = f"exited with code {state.exit_code}" if state.exit_code else "keeps exiting"
            raise _describe_failure(service, f"the service {service.unit} {cause}", StartupError)
        try:
            reason = check() if state.is_running else "the service is not running"
        except CloudlessError as error:
            reason = error.message
        if not reason:
            return
        if time.monotonic() > deadline_s:
            failure = f"the service {service.unit} did not join the cluster within {timeout_s:g} s: {reason}"
            raise _describe_failure(service, failure, WaitTimeout)
        report(reason)
        time.sleep(POLL_INTERVAL_S)


def require_stable(service: Service, duration_s: float) -> None:
    """Raise StartupError if a service that has joined the cluster exits within `duration_s`."""
    deadline_s, pid = time.monotonic() + duration_s, service.read_state().pid
    while (state := service.read_state()).is_running and state.pid == pid:
        if time.monotonic() >= deadline_s:
            return
        time.sleep(POLL_INTERVAL_S)
    raise _describe_failure(service, f"the service {service.unit} exited after it joined the cluster", StartupError)


def _describe_failure(service: Service, failure: str, error_class: type[CloudlessError]) -> CloudlessError:
    log_tail = service.systemd.read_log_tail(service.unit)
    return error_class(
        failure + (f"; last log lines:\n{log_tail}" if log_tail else ""),
        hint=f"fix the problem and run this command again; for the full log, run `journalctl -u {service.unit}`",
    )


def create_readiness_check(settings: CoordinatorSettings | AgentSettings, *, restarted: bool) -> ReadinessCheck:
    """Return a function that checks whether the installed coordinator or agent is ready.

    `restarted` means that the service has just been restarted.
    """
    if isinstance(settings, CoordinatorSettings):
        return partial(check_coordinator, settings)
    return AgentReadinessCheck(settings, fresh=restarted)


def check_coordinator(settings: CoordinatorSettings) -> str:
    """Check whether the local coordinator is a working cluster member. Return "" if so, or the reason why it is not
    ready.

    A learner has no copy of the cluster state, so the other coordinators are queried for its status. A standby learner
    counts as ready. It may stay on standby indefinitely, because an even number of voters adds no fault tolerance.
    """
    with open_client(settings) as client:
        response = list_members(client)
    member = next((joiner for joiner in response.members if joiner.name == settings.node_id), None)
    if member is None:
        notes = [joiner.note for joiner in response.joiners if joiner.record.id == settings.node_id]
        if notes:
            return f"the coordinator is waiting to join: {notes[0] or 'other coordinators are joining first'}"
        return "the coordinator has not sent a request to join the cluster yet"
    if member.learner:
        return "" if member.health == STANDBY else "the coordinator is catching up"
    with open_client(settings, alone=True) as client:
        return "" if get_status(client).header.leader_id else "the cluster has no leader yet"


class AgentReadinessCheck:
    """A readiness check for the local agent.

    The agent is ready when it can receive tasks and the coordinators have had time to connect to it. The check reads
    the agent's metrics, because an agent's identity is not allowed to list nodes. `fresh` means that the agent has just
    started.
    """

    def __init__(self, settings: AgentSettings, *, fresh: bool) -> None:
        self._settings = settings
        self._tls = _create_tls_context(settings) if settings.tls else None
        self._waits_for_connection = fresh and not _has_only_local_coordinator(settings)
        self._served_s: float | None = None

    def __call__(self) -> str:
        """Return the reason why the agent is not ready, or "" if the agent is ready.

        Problems that need an operator only cause a warning, because the agent has still joined the cluster.
        """
        metrics = self._read_metrics()
        if not metrics.get(_PRIMARY):
            return "the agent is not connected to a coordinator yet"
        self._served_s = self._served_s or time.monotonic()
        unreached = bool(metrics.get(_UNREACHED))
        if self._waits_for_connection and not unreached and time.monotonic() - self._served_s < CONNECT_BACK_WAIT_S:
            return "waiting for the coordinators to connect to the agent"
        if unreached:
            click.echo(_UNREACHABLE_WARNING.format(port=split_address(self._settings.listen_address)[1]), err=True)
        if metrics.get(_CORDONED):
            click.echo(_CORDONED_WARNING.format(node=self._settings.node_id), err=True)
        return ""

    def _read_metrics(self) -> dict[str, float]:
        host, port = split_address(to_local_address(self._settings.metrics_address))
        name = server_name(IdentityKind.AGENT, self._settings.node_id)
        try:
            _, body = asyncio.run(get(host, port, "/metrics", QUERY_TIMEOUT_S, self._tls, name))
        except (OSError, TimeoutError, ValueError) as error:
            raise Unavailable(f"the agent is not responding yet ({error})") from error
        lines = (
            line.rpartition(" ") for line in body.splitlines() if line.startswith((_PRIMARY, _UNREACHED, _CORDONED))
        )
        return {name: float(value) for name, _, value in lines}


def _has_only_local_coordinator(settings: AgentSettings) -> bool:
    """No firewall or NAT separates the first agent of a cluster from the coordinator that it runs beside."""
    hosts = {address.rpartition(":")[0] for address in settings.coordinators}
    return hosts == {settings.advertise_address.rpartition(":")[0]}


def _create_tls_context(settings: AgentSettings) -> ssl.SSLContext:
    """Create a TLS context for reading the agent's metrics. The context uses the agent's own certificate."""
    identity_dir = IdentityDir(settings.identity_dir)
    context = ssl.create_default_context(cafile=str(identity_dir.roots_file))
    context.load_cert_chain(identity_dir.identity_file)
    return context


def local_api_address(settings: CoordinatorSettings) -> str:
    """Return the API address that local clients use to connect to the coordinator."""
    return to_local_address(apply_port_marker(settings).bind_address)  # a joining coordinator may have moved


def to_local_address(address: str) -> str:
    """Convert a listen address to an address that local clients can connect to."""
    return reachable_at(address, "[::1]:0" if address.startswith("[") else "127.0.0.1:0")


def open_client(settings: CoordinatorSettings, *, alone: bool = False) -> Client:
    """Return a client for the local coordinator. Raises StartupError.

    Unless `alone` is true, the client can fail over to the coordinators in the join addresses.
    """
    credentials = IdentityDir(settings.identity_dir).load() if settings.tls else None
    if settings.tls and credentials is None:
        raise StartupError("the coordinator has no TLS identity yet")
    others = () if alone else find_addresses(settings.join_addresses, {})
    return Client((local_api_address(settings), *others), QUERY_TIMEOUT_S, credentials)
