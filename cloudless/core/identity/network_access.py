"""Decide who may connect a workload to other namespaces, or give it a static address.

A shared network gives access to the workloads of other namespaces, and a static address redirects the traffic of other
workloads. A user who may not request privileges (`core.identity.privileges`) can therefore use only the shared networks
and static addresses that a workload in the same namespace already has. Such a user controls that workload anyway, and
only a user with more permissions can have introduced the setting. It makes no difference whether another namespace has
joined the network yet, because it could join later.

A shared network has no record and consists of the workloads that name it, so every change to a workload is checked.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.identity.authorization import Allowed, Caller, Forbidden
from cloudless.core.model import ServiceSpec, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.errors import FieldViolation


class _Grant(NamedTuple):
    field: str
    action: str


def check_network_access(view: View, caller: Caller, after: WorkloadRecord) -> Allowed | Forbidden:
    """Check the network settings of a workload for a caller who may not request privileges."""
    requested = list(_list_grants([after.spec.service]))
    if not requested:
        return Allowed()
    records = (workload.record for (namespace, _), workload in view.workloads.items() if namespace == after.namespace)
    existing = set(_list_grants(record.spec.service for record in records if not record.deleted_at_ms))
    denied = [grant for grant in requested if grant not in existing]
    if not denied:
        return Allowed()
    subject = f"user {caller.label} is restricted to namespaces and is not allowed to"
    return Forbidden(
        f"{subject} {' or '.join(grant.action for grant in denied)} in namespace {after.namespace}",
        "ask a user who is not restricted to namespaces to deploy the setting once, or ask an admin to run "
        f"`cloudless namespace set {after.namespace} --privileged`",
        problems=tuple(FieldViolation(grant.field, f"{subject} {grant.action}") for grant in denied),
    )


def _list_grants(services: Iterable[ServiceSpec]) -> Iterator[_Grant]:
    for service in services:
        for network in service.shared_networks:
            yield _Grant("spec.sharedNetworks", f"join the shared network {network}")
        for network, address in sorted(service.static_addresses.items()):
            kind = "shared network" if network in service.shared_networks else "network"
            yield _Grant(f"spec.staticAddresses.{network}", f"use the static address {address} on the {kind} {network}")
