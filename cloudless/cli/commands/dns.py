"""The `dns` commands, which let the cluster manage the DNS records of its routes."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.secret_input import read_value
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace

SECRET_FILE_BYTES_MAX = 16_384


@click.group(cls=LazyGroup)
def dns() -> None:
    """Point the host names of routes to healthy nodes. Changes require the admin role."""


@dns.command("add", cls=Command)
@click.argument("zone")
@click.option(
    "--provider", required=True, type=click.Choice(("cloudflare", "route53", "rfc2136")), help="The zone's DNS service."
)
@click.option("--projects", required=True, metavar="NAME,…", help="The projects or namespaces that may use the zone.")
@click.option("--server", default="", metavar="HOST[:PORT]", help="The primary DNS server, for rfc2136.")
@click.option(
    "--key-name",
    default="",
    metavar="NAME",
    help="The AWS access key ID, or the TSIG key as [ALGORITHM:]NAME. The default algorithm is hmac-sha256.",
)
@click.option("--file", "-f", metavar="FILE|-", help="File to read the secret from. Use - for standard input.")
@click.option(
    "--ttl",
    type=click.IntRange(1, 3600),
    metavar="SECONDS",
    help="The TTL of the records. Default: 30, or 60 for Cloudflare.",
)
@click.option(
    "--propagation",
    type=click.IntRange(1, 1800),
    metavar="SECONDS",
    help="The time until all name servers of the zone have a change. Default: 30, or 60 for Route 53.",
)
@click.option("--private", is_flag=True, help="Also publish the private addresses that nodes advertise.")
@yes_option
@cluster_wide
def add(
    zone: str,
    provider: str,
    projects: str,
    server: str,
    key_name: str,
    file: str | None,
    ttl: int | None,
    propagation: int | None,
    private: bool,
    yes: bool,
) -> None:
    """Let the cluster manage records in ZONE, or replace all settings of that zone.

    The secret is a Cloudflare API token, an AWS secret access key or the secret of a TSIG key. Without --file, you
    enter it at a hidden prompt. It is stored encrypted. Existing records stay unchanged until you adopt them.

    If the zone exists, the command lists the settings that it would drop, and asks in a terminal.
    """
    from cloudless.cli.interaction.dropped_settings import confirm_dropped_options, list_dropped_zone_options
    from cloudless.cli.output.dns_zones import show_zones
    from cloudless.client.operations.network.public_dns import find_zone, list_updated_zones, require_updated, set_zone
    from cloudless.core.text.encodings import decode_text
    from cloudless.rpc.v1.objects_pb2 import DnsZoneSettings

    try:
        secret = decode_text(read_value(f"Secret for {zone}", file, SECRET_FILE_BYTES_MAX)).strip()
    except ValueError as error:
        raise click.UsageError("the secret is not valid UTF-8 or UTF-16") from error
    settings = DnsZoneSettings(
        provider=provider,
        server=server,
        key_name=key_name,
        namespaces=projects.replace(",", " ").split(),
        ttl_s=ttl or 0,
        propagation_s=propagation or 0,
        private=private,
    )
    options = current()
    with options.client() as client:
        if existing := find_zone(client, zone):
            dropped = list(list_dropped_zone_options(existing.settings, settings))
            confirm_dropped_options(f"zone {existing.name}", dropped, yes=yes)
        set_zone(client, zone, settings, secret)
        show_zones(options, zones := list_updated_zones(client))
    require_updated(zones, zone)


@dns.command("list", cls=Command)
@ignores_namespace("zones belong to the whole cluster.")
def list_all() -> None:
    """List the zones, and the addresses that the cluster has published for each host name."""
    from cloudless.cli.output.dns_zones import show_zones
    from cloudless.client.operations.network.public_dns import list_zones

    options = current()
    with options.client() as client:
        show_zones(options, list_zones(client, read=options.read()))


@dns.command("adopt", cls=Command)
@click.argument("host")
@accepts_yes
@cluster_wide
def adopt(host: str) -> None:
    """Replace the existing A, AAAA or CNAME records of the route HOST with the addresses of the cluster."""
    from cloudless.cli.output.dns_zones import show_zones
    from cloudless.client.operations.network.public_dns import adopt_name, list_updated_zones, require_updated

    options = current()
    with options.client() as client:
        adopt_name(client, host)
        show_zones(options, zones := list_updated_zones(client))
    require_updated(zones, host)


@dns.command("delete", cls=Command)
@click.argument("zone")
@accepts_yes
@cluster_wide
def delete(zone: str) -> None:
    """Stop managing ZONE, and delete its credentials. The DNS records remain."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.network.public_dns import delete_zone

    options = current()
    with options.client() as client:
        delete_zone(client, zone)
    show_done(options, "zone", zone, "is no longer managed; its records remain")
