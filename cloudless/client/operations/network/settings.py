"""Read and change the network settings of the cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.client.transport.rpc_catalog import GET_NETWORK, SET_NETWORK
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.network_pb2 import GetNetworkRequest, GetNetworkResponse, SetNetworkRequest, SetNetworkResponse


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkChanges:
    """New network settings. A field that is None keeps its value, and a collection replaces the existing one."""

    service_range: str | None = None
    trusted_ranges: Sequence[str] | None = None
    proxy_labels: Mapping[str, str] | None = None
    trusted_proxies: Sequence[str] | None = None
    proxy_protocol_from: Sequence[str] | None = None
    acme_directory: str | None = None
    acme_email: str | None = None
    acme_roots: str | None = None
    encryption: str | None = None
    rotate_keys: bool = False


def get_network(client: Client, *, read: ReadOptions | None = None) -> GetNetworkResponse:
    return client.call(GET_NETWORK, GetNetworkRequest(read=read))


def requires_readdressing(client: Client, changes: NetworkChanges) -> bool:
    """Return whether `changes` would give every service a new address."""
    return bool(changes.service_range) and get_network(client).settings.service_range != changes.service_range


def configure_network(
    client: Client, changes: NetworkChanges, *, readdress: bool = False, request_id: str = "", if_revision: int = 0
) -> SetNetworkResponse:
    """Change the network settings. `readdress` confirms that existing services may get new addresses."""
    request = SetNetworkRequest(
        options=WriteOptions(request_id=request_id, if_revision=if_revision),
        service_range=changes.service_range,
        trusted_ranges=changes.trusted_ranges,
        clear_trusted_ranges=changes.trusted_ranges is not None,
        proxy_labels=changes.proxy_labels,
        clear_proxy_labels=changes.proxy_labels is not None,
        trusted_proxies=changes.trusted_proxies,
        clear_trusted_proxies=changes.trusted_proxies is not None,
        proxy_protocol_from=changes.proxy_protocol_from,
        clear_proxy_protocol_from=changes.proxy_protocol_from is not None,
        acme_directory=changes.acme_directory,
        acme_email=changes.acme_email,
        acme_roots=changes.acme_roots,
        encryption=changes.encryption or "",
        rotate_keys=changes.rotate_keys,
        readdress=readdress,
    )
    return client.call(SET_NETWORK, request)
