"""Print DNS zones and their host names."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import Column, Listing, show_list, show_table
from cloudless.cli.output.serialization import to_plain
from cloudless.rpc.v1.network_pb2 import DnsZoneInfo

_ZONES: Listing[DnsZoneInfo] = Listing(
    kind="zone",
    name=lambda zone: zone.name,
    plain=to_plain,
    columns=[
        Column("ZONE", lambda zone: zone.name),
        Column("PROVIDER", lambda zone: zone.settings.provider),
        Column("PROJECTS", lambda zone: ",".join(zone.settings.namespaces)),
        Column("TTL", lambda zone: f"{zone.settings.ttl_s}s"),
        Column("SERVER", lambda zone: zone.settings.server or "-", wide=True),
        Column("KEY", lambda zone: zone.settings.key_name or "-", wide=True),
        Column("ERROR", lambda zone: zone.error or "-"),
    ],
)


def show_zones(options: Options, zones: Sequence[DnsZoneInfo]) -> None:
    show_list(options, _ZONES, zones, empty="no zones found; add one with `cloudless dns add`")
    rows = [
        (name.name, name.state, ",".join(name.values) or "-", name.message) for zone in zones for name in zone.names
    ]
    if rows and options.output not in ("json", "yaml", "name"):
        click.echo()
        show_table(options, ("HOST", "STATE", "ADDRESSES", "NOTE"), rows)
