"""Build the protobuf messages that describe how clients can reach a workload over the network. The messages also list
problems that prevent access to the workload.
"""

from __future__ import annotations

from functools import cached_property

from cloudless.coordinator.identity.caller import allowed_namespaces
from cloudless.core.model import WorkloadRecord
from cloudless.core.network.certificates.status import CertificateStatus, list_certificate_statuses
from cloudless.core.network.external_access.host_readiness import map_unready_hosts
from cloudless.core.network.external_access.network_warnings import list_faults
from cloudless.core.network.external_access.node_network_status import NetworkNode, list_nodes
from cloudless.core.network.external_access.workload_addresses import list_entries
from cloudless.core.network.maintenance.lookup import find_switch
from cloudless.core.network.service_addresses import find_address
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.discovered_ports import has_ports
from cloudless.rpc.v1 import network_pb2 as pb


class ExposureBuilder:
    """Build the Exposure messages for one response.

    Node and certificate data is shared between the messages and is computed only once, on first use. Create the
    builder in the request's handler, because other threads have no current caller.
    """

    def __init__(self, view: View, domain: str, now_ms: int) -> None:
        self._view = view
        self._domain = domain
        self._now_ms = now_ms
        self._restricted = bool(allowed_namespaces())

    def find(self, record: WorkloadRecord | None) -> pb.Exposure | None:
        """Return the workload's Exposure message, or None if the workload accepts no connections."""
        if record is None or record.deleted_at_ms or not (has_ports(record.spec) or record.spec.service.routes):
            return None
        routed = bool(record.spec.service.routes)
        entries = [pb.ExposureEntry(**entry._asdict()) for entry in list_entries(record, self._nodes, self._domain)]
        for entry in entries if find_switch(self._view, record) else ():
            if entry.kind == "url":
                entry.note = entry.note or "visitors see the maintenance page"
        return pb.Exposure(
            address=find_address(self._view, record.namespace, record.name),
            entries=entries,
            faults=list_faults(record, self._nodes, self._certificates if routed else {}),
            proxy_starting=routed and any(node.starts_proxy for node in self._nodes),
            unready_hosts=map_unready_hosts(record, self._nodes, self._certificates) if routed else {},
        )

    @cached_property
    def _nodes(self) -> list[NetworkNode]:
        return list_nodes(self._view, restricted=self._restricted)

    @cached_property
    def _certificates(self) -> dict[str, CertificateStatus]:
        return {status.host: status for status in list_certificate_statuses(self._view, self._now_ms)}
