"""Manage the DNS zones in which the cluster publishes the addresses of its routes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from cloudless.client.operations.polling import wait_for
from cloudless.client.transport.rpc_catalog import ADOPT_DNS_NAME, DELETE_DNS_ZONE, LIST_DNS_ZONES, SET_DNS_ZONE
from cloudless.client.transport.sync_client import Client
from cloudless.core.network.public_dns.zone_catalog import PROVIDERS, parse_name
from cloudless.errors import UserError, WaitTimeout
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.objects_pb2 import DnsZoneSettings

PROVIDER_TIMEOUT_S = 70.0


def merge_settings(stored: DnsZoneSettings, changes: Mapping[str, Any]) -> DnsZoneSettings:
    """Return a zone's settings with `changes`, in which None keeps a value.

    A new provider inherits neither the server, the key name nor the default times of the previous one.
    """
    kept = {field.name: value for field, value in stored.ListFields()}
    if stored.provider in PROVIDERS and changes.get("provider") not in (None, stored.provider):
        ttl_s, propagation_s = PROVIDERS[stored.provider]
        specific = {
            "server": stored.server,
            "key_name": stored.key_name,
            "ttl_s": ttl_s,
            "propagation_s": propagation_s,
        }
        kept = {name: value for name, value in kept.items() if value != specific.get(name)}
    return DnsZoneSettings(**kept | {name: value for name, value in changes.items() if value is not None})


def set_zone(client: Client, name: str, settings: DnsZoneSettings, secret: str) -> None:
    request = pb.SetDnsZoneRequest(name=name, settings=settings, secret=secret)
    client.call(SET_DNS_ZONE, request, timeout_s=max(client.timeout_s, PROVIDER_TIMEOUT_S))


def adopt_name(client: Client, host: str) -> None:
    client.call(ADOPT_DNS_NAME, pb.AdoptDnsNameRequest(host=host))


def delete_zone(client: Client, name: str) -> None:
    client.call(DELETE_DNS_ZONE, pb.DeleteDnsZoneRequest(name=name))


def list_zones(client: Client, *, read: ReadOptions | None = None) -> list[pb.DnsZoneInfo]:
    return list(client.call(LIST_DNS_ZONES, pb.ListDnsZonesRequest(read=read)).zones)


def find_zone(client: Client, name: str) -> pb.DnsZoneInfo | None:
    """Raises InvalidSpec if `name` is not a DNS name."""
    normalized = parse_name("name", name)
    return next((zone for zone in list_zones(client) if zone.name == normalized), None)


def list_updated_zones(client: Client, name: str, timeout_s: float) -> list[pb.DnsZoneInfo]:
    """List the zones once the leader has applied the settings of the zone or host `name`, or at the timeout."""

    def poll() -> tuple[bool, None, str]:
        return not any(zone.updating and _contains(zone, name) for zone in list_zones(client)), None, ""

    with suppress(WaitTimeout):
        wait_for(poll, timeout_s, "updated: the DNS records")
    return list_zones(client)


def require_updated(zones: Iterable[pb.DnsZoneInfo], name: str) -> None:
    """Raise UserError if the leader cannot update the zone or host `name`, or WaitTimeout if it still has to."""
    name = name.lower().rstrip(".")
    for zone in (zone for zone in zones if _contains(zone, name)):
        hosts = [host for host in zone.names if name in (zone.name, host.name)]
        if zone.error or any(host.state == "FAILING" for host in hosts):
            raise UserError(
                f"the request is saved, but the records of {name} are not updated",
                hint="correct the cause that `cloudless dns list` shows; the cluster retries automatically",
            )
        if zone.updating:
            raise WaitTimeout(
                f"the request is saved, but the records of {name} are not updated yet",
                hint="the update continues in the background; run `cloudless dns list` to check it",
            )


def _contains(zone: pb.DnsZoneInfo, name: str) -> bool:
    return name.lower().rstrip(".") in (zone.name, *(host.name for host in zone.names))


def wait_withdrawn(client: Client, node_id: str, timeout_s: float) -> None:
    """Wait until resolvers no longer return the address of a node that is being drained or rebooted."""

    def poll() -> tuple[bool, None, dict[str, str]]:
        zones = (zone for zone in list_zones(client) if node_id in zone.withdrawing_node_ids)
        pending = {
            f"zone {zone.name}": _find_error(zone) or f"resolvers may still return node {node_id}" for zone in zones
        }
        return not pending, None, pending

    cached_s = max((zone.settings.ttl_s + zone.settings.propagation_s for zone in list_zones(client)), default=0)
    wait_for(poll, timeout_s + cached_s, f"withdrawn from DNS: node {node_id}")


def _find_error(zone: pb.DnsZoneInfo) -> str:
    return zone.error or next((name.message for name in zone.names if name.state == "FAILING"), "")
