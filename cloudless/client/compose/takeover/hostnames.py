"""Pass the host names of the old Docker containers on to the replicas that replace them."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.local_docker.docker_project import Container
from cloudless.client.compose.takeover.decision import find_decision
from cloudless.core.tasks.hostnames import is_hostname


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


def restore_hostnames(deployment: Deployment) -> None:
    """Name the services that an earlier takeover has stopped but not deployed."""
    has_new_services = deployment.conversion.manifests.keys() - deployment.deployed.services.keys()
    if has_new_services and (decision := find_decision(deployment)):
        deployment.add_initial_hostnames(decision.hostnames)
