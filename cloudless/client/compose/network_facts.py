"""Read the state of the cluster's networks that the conversion of a Compose project depends on."""

from __future__ import annotations

from cloudless.client.compose.deployed_project import list_workloads
from cloudless.client.transport.rpc_catalog import LIST_NAMESPACES, WHO_AM_I
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.network_features.facts import NetworkFacts, build_network_facts
from cloudless.core.compose.project import Project
from cloudless.core.model import ServiceSpec
from cloudless.rpc import codec
from cloudless.rpc.v1.cluster_pb2 import ListNamespacesRequest
from cloudless.rpc.v1.identity_pb2 import WhoAmIRequest


def fetch_network_facts(client: Client, project: Project, namespace: str) -> NetworkFacts:
    """No request is sent for a project that has neither shared networks nor static addresses."""
    if not _needs_facts(project):
        return NetworkFacts()
    sees_all = not client.call(WHO_AM_I, WhoAmIRequest()).namespaces
    request = ListNamespacesRequest(namespace=namespace)
    namespaces = () if sees_all else client.call(LIST_NAMESPACES, request).namespaces
    records = (workload.record for workload in list_workloads(client, "" if sees_all else namespace))
    services = (
        (record.namespace, codec.from_message(record.spec.service, ServiceSpec))
        for record in records
        if not record.deleted_at_ms
    )
    is_privileged = any(entry.settings.privileged for entry in namespaces if entry.settings.name == namespace)
    return build_network_facts(namespace, services, sees_all=sees_all, is_privileged=is_privileged)


def _needs_facts(project: Project) -> bool:
    networks = project.document.get("networks", {})
    services = project.document.get("services", {}).values()
    attachments = (attachment or {} for service in services for attachment in service.get("networks", {}).values())
    return any("ipv4_address" in attachment for attachment in attachments) or any(
        network.get("external") or network.get("name") != f"{project.name}_{key}" for key, network in networks.items()
    )
