"""The state of the cluster's networks that a Compose conversion depends on."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.core.compose.names import to_object_name
from cloudless.core.model import ServiceSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkFacts:
    """The networks that are in use. A network is written like an entry of `sharedNetworks`.

    - `foreign`: the networks that workloads in other namespaces are in, or None if they are unknown.
    - `shared`, `addresses`: the shared networks and the static addresses of the workloads in the project's namespace.
    - `is_restricted`: whether the user may use only those (see `core.identity.network_access`).
    """

    foreign: frozenset[str] | None = None
    shared: frozenset[str] = frozenset()
    addresses: frozenset[tuple[str, str]] = frozenset()
    is_restricted: bool = False


def build_network_facts(
    namespace: str, services: Iterable[tuple[str, ServiceSpec]], *, sees_all: bool, is_privileged: bool
) -> NetworkFacts:
    """`services` contains the namespace and the settings of each workload. `sees_all` is false for a user who is bound
    to namespaces, and `is_privileged` is the setting of the project's namespace.
    """
    own, foreign = [], set()
    for owner, service in services:
        if owner == namespace:
            own.append(service)
        else:
            foreign |= {*service.shared_networks, *(f"{owner}/{name}" for name in service.networks)}
    return NetworkFacts(
        foreign=frozenset(foreign) if sees_all else None,
        shared=frozenset(name for service in own for name in service.shared_networks),
        addresses=frozenset(pair for service in own for pair in service.static_addresses.items()),
        is_restricted=not sees_all and not is_privileged,
    )


def describe_restriction(namespace: str) -> str:
    return (
        "you are restricted to namespaces; ask an unrestricted user to deploy the project once, or ask an admin to run "
        f"`cloudless namespace set {namespace} --privileged`"
    )


def to_network_name(name: str) -> str:
    """Convert a Compose network name to a manifest network name.

    The name `cluster` is reserved for the network that spans all namespaces.
    """
    normalized = to_object_name(name)
    return "cluster-of-project" if normalized == "cluster" else normalized
