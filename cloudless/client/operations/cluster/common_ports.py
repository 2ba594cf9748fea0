"""Free the ports 8080, 3000, 8081 and 9090 for workloads by moving the coordinators to uncommon ports."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.adapters.seeds.port_trial import probe_trial_listeners
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import report
from cloudless.client.transport.connection_diagnosis import probe_addresses
from cloudless.client.transport.helper_thread import run_coroutine
from cloudless.client.transport.rpc_catalog import FREE_PORTS
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.membership.port_move import list_common_ports
from cloudless.core.cluster.seeds.common_ports import (
    UNCOMMON_API_PORT,
    has_common_port,
    is_local,
    list_fallback_addresses,
    move_address,
)
from cloudless.errors import Conflict, WaitTimeout
from cloudless.rpc.v1.cluster_pb2 import FreePortsRequest

REQUEST_TIMEOUT_S = 40.0
MOVE_TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class PortUsage:
    """The coordinators' use of the common ports. `pending` lists those that use a common port or are not healthy."""

    pending: Sequence[str]
    api_addresses: Sequence[str]
    voters: int


def check_new_ports(client: Client) -> bool:
    """Verify that all coordinators, all agents and this machine can reach the new ports. Raises Conflict otherwise.

    Return False without a test if the cluster is already committed to the new ports.
    """
    response = client.call(FREE_PORTS, FreePortsRequest(test_only=True), timeout_s=REQUEST_TIMEOUT_S)
    if response.api_addresses:
        _check_from_here(client.addresses, response.api_addresses)
    return not response.committed


def free_ports(client: Client, timeout_s: float = MOVE_TIMEOUT_S) -> PortUsage:
    """Test the new ports, move the coordinators to them and wait until all have moved. This operation is idempotent.

    Raises Conflict if the test fails, in which case nothing has changed, or WaitTimeout.
    """
    if check_new_ports(client):
        report("all coordinators, all agents and this machine can reach the new ports")
        client.call(FREE_PORTS, FreePortsRequest(), timeout_s=REQUEST_TIMEOUT_S)

    def poll() -> tuple[bool, PortUsage, str]:
        usage = plan_free_ports(client)
        return (
            not usage.pending,
            usage,
            f"these coordinators have not moved yet or are not healthy: {', '.join(usage.pending)}",
        )

    try:
        return wait_for(poll, timeout_s, "free: the common ports")
    except WaitTimeout as error:
        hint = (
            "the coordinators continue as soon as all of them are healthy; check `cloudless cluster members` and the "
            "log of the first coordinator in the list"
        )
        raise WaitTimeout(error.message, hint=hint) from error


def plan_free_ports(client: Client) -> PortUsage:
    """Return the current use of the common ports."""
    records = {coordinator.record.id: coordinator.record for coordinator in get_status(client).coordinators}
    members = {member.name or f"{member.id:x}": member for member in list_members(client).members}
    pending = [
        name
        for name, member in sorted(members.items())
        if any(map(has_common_port, member.peer_urls))
        or not member.started
        or not (member.learner or (name in records and member.health == "healthy"))
        or (name in records and list_common_ports([records[name]]))
    ]
    return PortUsage(
        pending=pending,
        api_addresses=sorted(record.api_address for record in records.values()),
        voters=sum(not member.learner for member in members.values()),
    )


def _check_from_here(client_addresses: Sequence[str], new_addresses: Sequence[str]) -> None:
    """Raise Conflict if this machine would lose its connection to a coordinator.

    The machine may use other addresses than the advertised ones, such as public addresses. Each address that works now
    must also work with the new port.
    """
    current = [address for address in client_addresses if has_common_port(address) and not is_local(address)]
    working = [move_address(address) for address, result in probe_addresses(current).items() if result.listens]
    candidates = {*new_addresses, *list_fallback_addresses(current)}
    errors = run_coroutine(probe_trial_listeners(sorted({*candidates, *working})))
    blocked = [address for address in working if address in errors]
    if blocked or candidates <= errors.keys():
        failures = ", ".join(f"{address} ({errors[address]})" for address in sorted(blocked or candidates))
        raise Conflict(
            f"cannot free the common ports: this machine cannot connect to {failures}",
            hint=f"nothing was changed; allow TCP port {UNCOMMON_API_PORT} from this machine in the firewall of these "
            "hosts. If you use a tunnel, run the command on a coordinator's host",
        )
