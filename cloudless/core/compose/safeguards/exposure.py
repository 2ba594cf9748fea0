"""Detect that a change would open a database or the content of a private route to everyone."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.manifest import parse_manifest
from cloudless.core.model import WorkloadSpec
from cloudless.core.network.external_access.open_ports import (
    OpenPort,
    list_open_ports,
    list_port_bypasses,
    list_public_databases,
)
from cloudless.core.network.external_access.route_bypasses import list_route_bypasses
from cloudless.core.volumes.database_ports import identify_database


@dataclass(frozen=True, slots=True, kw_only=True)
class ExposureChange:
    """`before` is the deployed spec, or the last released one. `is_compose` selects the syntax of the remedies."""

    name: str
    before: WorkloadSpec | None
    after: WorkloadSpec
    is_compose: bool
    opens_declared_ports: bool = False

    @property
    def subject(self) -> str:
        return f"{'service' if self.is_compose else 'workload'} {self.name}"


def find_exposed_services(facts: SafeguardFacts) -> Iterator[Risk]:
    for service, manifest in facts.manifests.items():
        if manifest["spec"].get("ports") or manifest["spec"].get("hostNetwork"):
            previous = facts.previous.get(service)
            change = ExposureChange(
                name=service,
                before=previous.spec if previous else None,
                after=parse_manifest(manifest).spec,
                is_compose=True,
                opens_declared_ports=facts.desired.conversion.opens_declared_ports,
            )
            yield from find_exposure_risks(change)


def find_exposure_risks(change: ExposureChange) -> list[Risk]:
    databases = list(_find_public_databases(change)) or _find_host_network_database(change)
    return [*databases, *_find_port_bypasses(change), *_find_route_bypasses(change)]


def _find_public_databases(change: ExposureChange) -> Iterator[Risk]:
    deployed = list_open_ports(change.before, with_random=change.opens_declared_ports) if change.before else ()
    mappings = {opened.mapping for opened in deployed}
    for opened, database in list_public_databases(change.after, with_random=change.opens_declared_ports):
        if opened.mapping not in mappings:
            problem = f"{change.subject} would open {database} to everyone on {opened}"
            yield Risk(RiskKind.PUBLIC_DATABASE, problem, opened.describe_fix(is_compose=change.is_compose))


def _find_host_network_database(change: ExposureChange) -> list[Risk]:
    """A server in the node's network listens on its addresses although it declares no port."""
    database = _identify_host_network_database(change.after)
    if not database or change.after.ports or (change.before and _identify_host_network_database(change.before)):
        return []
    setting = "`network_mode: host`" if change.is_compose else "`hostNetwork`"
    problem = f"{change.subject} would open {database} to everyone, because it uses the network of its node"
    return [Risk(RiskKind.PUBLIC_DATABASE, problem, f"remove {setting}, or make its command bind to 127.0.0.1")]


def _identify_host_network_database(spec: WorkloadSpec) -> str:
    command = " ".join((*spec.command, *spec.args))
    is_local = "127.0.0.1" in command or "localhost" in command
    return identify_database(spec, 0) if spec.container.host_network and not is_local else ""


def _find_port_bypasses(change: ExposureChange) -> Iterator[Risk]:
    deployed = list(list_port_bypasses(change.before)) if change.before else []
    reported: set[OpenPort] = set()
    for opened, private in list_port_bypasses(change.after):
        is_deployed = any(port.mapping == opened.mapping and path.includes(private) for port, path in deployed)
        if not (opened.is_intended or is_deployed or opened in reported):
            reported.add(opened)
            problem = f"{opened} of {change.subject} would let everyone bypass {private}"
            yield Risk(RiskKind.ROUTE_BYPASS, problem, opened.describe_fix(is_compose=change.is_compose))


def _find_route_bypasses(change: ExposureChange) -> Iterator[Risk]:
    known = list(list_route_bypasses(change.before)) if change.before else []
    for bypass in list_route_bypasses(change.after):
        if not any(other.host == bypass.host and other.private.includes(bypass.private) for other in known):
            known.append(bypass)
            address = bypass.host + bypass.path.rstrip("/")
            problem = f"{address} of {change.subject} would let everyone bypass {bypass.private}"
            yield Risk(RiskKind.ROUTE_BYPASS, problem, f"give {address} a route with the same restriction")
