"""Pass the host names of the old Docker containers on to the replicas that replace them."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.local_docker.docker_project import Container
from cloudless.client.compose.migration.takeover.decision import find_decision
from cloudless.client.transport.sync_client import Client
from cloudless.core.name_patterns import is_hostname


def collect_hostnames(containers: Iterable[Container]) -> dict[str, str]:
    """Return each service's host names in the format of INITIAL_HOSTNAMES_ANNOTATION. No name is used twice."""
    services: dict[str, dict[int, str]] = {}
    for container in containers:
        names = services.setdefault(container.service, {})
        if container.slot is not None and is_hostname(container.hostname) and container.hostname not in names.values():
            names[container.slot] = container.hostname
    return {
        service: ",".join(names.get(slot, "") for slot in range(max(names) + 1))
        for service, names in services.items()
        if names
    }


def restore_hostnames(client: Client, prepared: PreparedProject) -> PreparedProject:
    """Name the services that an earlier takeover has stopped but not deployed."""
    has_new_services = prepared.conversion.manifests.keys() - prepared.cluster.deployed.services.keys()
    if has_new_services and (decision := find_decision(client, prepared.cluster)):
        return prepared.with_hostnames(decision.hostnames)
    return prepared
