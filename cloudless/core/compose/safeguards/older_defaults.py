"""Detect that the current defaults would close a port or change a variable of a stored workload.

The deployment removes the cause of each risk from the workload's record, so a risk is reported only once.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.manifest import parse_manifest
from cloudless.core.manifest.unquoted_env_values import list_converted_variables
from cloudless.core.model import Port, WorkloadRecord, WorkloadSpec
from cloudless.core.network.external_access.change_warnings import list_closed_ports
from cloudless.core.tasks.port_matching import match_ports


def find_closed_service_ports(facts: SafeguardFacts) -> Iterator[Risk]:
    if facts.desired.conversion.keeps_open_ports:
        return
    for service, manifest in facts.manifests.items():
        deployed = facts.observed.services.get(service)
        if deployed is None or not deployed.record.has_open_ports:
            continue
        if ports := _list_closed_ports(deployed.record.spec, parse_manifest(manifest).spec):
            problem = _describe_closed_ports(
                f"service {service}", [str(port.container_port or port.name) for port in ports]
            )
            yield Risk(RiskKind.CLOSED_PORT, problem, "outside clients need `ports` or `x-cloudless.ingress`")


def find_closed_ports(stored: WorkloadRecord, submitted: WorkloadSpec) -> Iterator[Risk]:
    if stored.has_open_ports and (ports := _list_closed_ports(stored.spec, submitted)):
        problem = _describe_closed_ports(f"workload {stored.name}", [port.name for port in ports])
        yield Risk(RiskKind.CLOSED_PORT, problem, "outside clients need `publish` on the port, or `ingress`")


def find_converted_variables(stored: WorkloadRecord, submitted: WorkloadSpec) -> Iterator[Risk]:
    for name in list_converted_variables(stored, submitted):
        yield Risk(
            RiskKind.UNQUOTED_VALUE,
            f"variable {name} of workload {stored.name} would change, because its unquoted value is stored as YAML "
            "converts it, and is now used as written",
            "quote the value that you want; `cloudless workload get -o yaml` shows the current one",
        )


def _list_closed_ports(before: WorkloadSpec, after: WorkloadSpec) -> list[Port]:
    closed = list_closed_ports(before, after)
    existing = match_ports(after.ports, before.ports)
    return [port for port in after.ports if port.name in existing and port.name in closed]


def _describe_closed_ports(subject: str, ports: list[str]) -> str:
    noun = "port" if len(ports) == 1 else "ports"
    return f"{noun} {', '.join(ports)} of {subject} would no longer be reachable directly from outside the cluster"
