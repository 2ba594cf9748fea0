"""Handle a project that publishes a port on which the coordinators listen, and which an admin can free."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.deployment.validation import validate_deployment
from cloudless.client.compose.manifest_apply import PORT_HINT, plan_manifests
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.common_ports import FREE_PORTS_COMMAND, UNCOMMON_PORTS
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import Conflict, FieldViolation
from cloudless.rpc.v1.workload_pb2 import ApplyResult, PlannedWorkload

_NODE_PORT_KEYS = ("publish", "hostPort")


def check_deployment(
    invocation: Invocation, prepared: PreparedProject, leaving: Sequence[ObservedWorkload], *, may_ask: bool
) -> dict[str, ApplyResult]:
    """Validate a deployment, and offer to free the common ports if nothing else is wrong."""
    try:
        return validate_deployment(invocation.client, prepared, leaving=leaving)
    except Conflict as error:
        ports = _list_blocked_ports(invocation.client, error)
        if not ports:
            raise
        is_only_problem = all(_find_port(problem) in ports for problem in error.problems)
        if not (may_ask and is_only_problem and invocation.hooks.offer_free_ports(invocation.client, ports)):
            raise _add_free_ports_hint(error, ports) from error
    return validate_deployment(invocation.client, prepared, leaving=leaving)


def plan_with_free_ports(
    client: Client, conversion: Conversion, manifests: Mapping[str, Manifest], *, skip_waits: bool = False
) -> tuple[list[str], Sequence[PlannedWorkload], Conflict | None]:
    """Return the step that frees the common ports, the plans of the workloads, and the error without that step.

    If the step is not needed, the list of steps is empty and the error is None.
    """
    try:
        return [], plan_manifests(client, conversion, manifests, skip_waits=skip_waits), None
    except Conflict as error:
        ports = _list_blocked_ports(client, error)
        if not ports:
            raise
        rejection = _add_free_ports_hint(error, ports)
    stripped = {service: _unpublish(manifest, ports) for service, manifest in manifests.items()}
    services = [service for service, manifest in manifests.items() if stripped[service] != manifest]
    planned = plan_manifests(client, conversion, stripped, skip_waits=skip_waits)
    names = {manifests[service]["metadata"]["name"] for service in services}
    for workload in planned:
        if workload.name in names and workload.action == "unchanged":
            workload.action = "changed"
    step = (
        f"port {_join(ports)} would be freed for {', '.join(services)}: an admin must confirm this in `compose up`, "
        f"or run `{FREE_PORTS_COMMAND}`"
    )
    return [step], planned, rejection


def _add_free_ports_hint(error: Conflict, ports: Sequence[int]) -> Conflict:
    hint = (
        f"to free port {_join(ports)} for services, an admin must run `{FREE_PORTS_COMMAND}` once. "
        f"Alternatively, {PORT_HINT}"
    )
    return Conflict(error.message, hint=hint, problems=error.problems)


def _list_blocked_ports(client: Client, error: Conflict) -> list[int]:
    """Return the rejected ports that the cluster can free."""
    rejected = {port for problem in error.problems if (port := _find_port(problem))}
    if not rejected:
        return []
    from cloudless.core.cluster.membership.port_move import list_freeable_ports  # slow to import, and rarely needed

    status = get_status(client)
    records = [coordinator.record for coordinator in status.coordinators]
    return [port for port in list_freeable_ports(records) if port in rejected]


def _find_port(problem: FieldViolation) -> int:
    """Return the common port that a problem reports as reserved, or 0."""
    subject = ReasonCode.PORT_RESERVED.find_subject(problem.reason_code)
    return next((port for port in UNCOMMON_PORTS if subject == f"{port}/tcp"), 0)


def _unpublish(manifest: Manifest, numbers: Collection[int]) -> Manifest:
    stripped = copy_manifest(manifest)
    for port in stripped["spec"].get("ports", ()):
        for key in _NODE_PORT_KEYS:
            if port.get(key) in numbers and port.get("protocol", "tcp") == "tcp":
                del port[key]
        if "publish" not in port:
            port.pop("publishAddress", None)
    return stripped


def _join(ports: Sequence[int]) -> str:
    return ", ".join(map(str, ports))
