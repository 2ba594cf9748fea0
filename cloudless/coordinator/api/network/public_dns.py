"""NetworkService handlers for DNS zones. A zone's secret never appears in a response, an event or a request record."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.adapters.dns_providers.process import update_zone
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request
from cloudless.coordinator.identity.secret_encryption import encrypt_private_key
from cloudless.core import keys
from cloudless.core.model import DnsZone, DnsZoneSettings
from cloudless.core.network.public_dns import zone_catalog
from cloudless.core.network.public_dns.node_addresses import collect_addresses, list_healthy
from cloudless.core.network.public_dns.record_sets import is_challenge
from cloudless.core.network.public_dns.zone_plan import list_hosts
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged
from cloudless.errors import Conflict, NotFound, Unavailable
from cloudless.observability.secret_filter import register_secret
from cloudless.rpc.codec import from_message, to_message
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import objects_pb2


class DnsZoneHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer

    async def SetDnsZone(self, request: pb.SetDnsZoneRequest, context: Any) -> pb.DnsZoneResponse:
        name = zone_catalog.parse_name("name", request.name)
        settings = zone_catalog.complete_settings(name, from_message(request.settings, DnsZoneSettings), request.secret)
        require_encryption(self._access.view, "DNS zones")
        register_secret(request.secret)
        try:
            await update_zone(DnsZone(name=name, settings=settings), request.secret, {})
        except Unavailable as error:
            raise Conflict(f"cannot read zone {name}, so it was not saved: {error.message}") from error

        def decide(view: View) -> WriteDecision:
            existing = find_record(view, DnsZone, name)
            if existing is None and len(list_records(view, DnsZone)) >= zone_catalog.ZONES_MAX:
                raise Conflict(f"the cluster has reached its limit of {zone_catalog.ZONES_MAX} DNS zones")
            secret = encrypt_private_key(self._issuer.get_cluster_key(), request.secret.encode(), keys.dns_zone(name))
            zone = replace(existing or self._claim(DnsZone(name=name)), settings=settings, secret=secret)
            return self._plan_put(view, zone, "DnsZoneSet", f"the provider is {settings.provider}")

        without_secret = pb.SetDnsZoneRequest(name=name, settings=request.settings)
        written = await self._access.write(request.options, serialize_request(without_secret), decide, context)
        return pb.DnsZoneResponse(header=self._access.header(written.revision))

    async def AdoptDnsName(self, request: pb.AdoptDnsNameRequest, context: Any) -> pb.DnsZoneResponse:
        host = zone_catalog.parse_name("host", request.host)

        def decide(view: View) -> WriteDecision:
            for zone in list_records(view, DnsZone):
                if host in list_hosts(view, zone):
                    claimed = self._claim(zone) if zone_catalog.get_status(view, zone.name).error else zone
                    updated = replace(claimed, adopting=tuple(sorted({*zone.adopting, host})))
                    return self._plan_put(view, updated, "DnsNameAdopted", f"the records of {host} may be replaced")
            raise NotFound(
                f"no route has the host name {host} in a zone that its project may use",
                hint="deploy the route, and check the zones with `cloudless dns list`",
            )

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.DnsZoneResponse(header=self._access.header(written.revision))

    async def DeleteDnsZone(self, request: pb.DeleteDnsZoneRequest, context: Any) -> pb.DnsZoneResponse:
        name = zone_catalog.parse_name("name", request.name)

        def decide(view: View) -> WriteDecision:
            if find_record(view, DnsZone, name) is None:
                raise NotFound(f"DNS zone {name} does not exist", hint="list the zones with `cloudless dns list`")
            change = Change(
                puts=(self._access.event("DnsZoneDeleted", f"dns-zone/{name}", "deleted"),),
                deletes=(keys.dns_zone(name), keys.dns_zone_status(name)),
                preconditions=(record_unchanged(view, keys.dns_zone(name)),),
                reason=f"delete DNS zone {name}",
            )
            return WriteDecision(change, {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.DnsZoneResponse(header=self._access.header(written.revision))

    async def ListDnsZones(self, request: pb.ListDnsZonesRequest, context: Any) -> pb.ListDnsZonesResponse:
        view = await self._access.read_view(request.read, context)
        zones = [_describe_zone(view, zone) for zone in sorted(list_records(view, DnsZone), key=lambda zone: zone.name)]
        return pb.ListDnsZonesResponse(header=self._access.header(), zones=zones)

    def _claim(self, zone: DnsZone) -> DnsZone:
        return zone_catalog.claim(zone, self._access.clock.wall_ms())

    def _plan_put(self, view: View, zone: DnsZone, event_kind: str, message: str) -> WriteDecision:
        key, event = keys.dns_zone(zone.name), self._access.event(event_kind, f"dns-zone/{zone.name}", message)
        change = Change(
            puts=(PutRecord(key, replace(zone, generation=zone.generation + 1)), event),
            preconditions=(record_unchanged(view, key),),
            reason=f"update DNS zone {zone.name}: {message}",
        )
        return WriteDecision(change, {})


def _describe_zone(view: View, zone: DnsZone) -> pb.DnsZoneInfo:
    status = zone_catalog.get_status(view, zone.name)
    hosts = list_hosts(view, zone) | {name.name for name in status.names if not is_challenge(name.name)}
    names = [zone_catalog.get_name(view, zone.name, host) for host in sorted(hosts)]
    remaining = collect_addresses(list_healthy(view), zone)
    leaving = {*status.cached_addresses, *(address for name in names for address in name.values)} - remaining
    nodes = (node for node in view.nodes.values() if remaining and leaving & collect_addresses([node], zone))
    return pb.DnsZoneInfo(
        name=zone.name,
        settings=to_message(zone.settings, objects_pb2.DnsZoneSettings),
        names=[to_message(name, objects_pb2.DnsName) for name in names],
        error=zone_catalog.describe_failure(view, zone),
        updating=status.generation != zone.generation and not zone_catalog.is_paused(view, zone),
        withdrawing_node_ids=sorted(node.id for node in nodes),
    )
