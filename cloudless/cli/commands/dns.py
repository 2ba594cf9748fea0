"""The `dns` commands, which let the cluster manage the DNS records of its routes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes, confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.secret_input import read_text_value
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace
from cloudless.cli.options.waiting import wait_options

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client

SECRET_FILE_BYTES_MAX = 16_384
_WAIT_TIMEOUT_S = 120.0


@click.group(cls=LazyGroup)
def dns() -> None:
    """Point the host names of routes to healthy nodes. Changes require the admin role."""


@dns.command("add", cls=Command)
@click.argument("zone")
@click.option(
    "--provider",
    type=click.Choice(("cloudflare", "route53", "rfc2136")),
    help="The zone's DNS service. Required for a new zone.",
)
@click.option(
    "--projects", metavar="NAME,…", help="All projects or namespaces that may use the zone. Required for a new zone."
)
@click.option("--server", metavar="HOST[:PORT]", help="The primary DNS server, for rfc2136.")
@click.option(
    "--key-name",
    metavar="NAME",
    help="The AWS access key ID, or the TSIG key as [ALGORITHM:]NAME. The default algorithm is hmac-sha256.",
)
@click.option("--file", "-f", metavar="FILE|-", help="File to read the secret from. Use - for standard input.")
@click.option(
    "--ttl",
    "ttl_s",
    type=click.IntRange(0, 3600),
    metavar="SECONDS",
    help="The TTL of the records. 0 selects the default: 30, or 60 for Cloudflare.",
)
@click.option(
    "--propagation",
    "propagation_s",
    type=click.IntRange(0, 1800),
    metavar="SECONDS",
    help="The time until all name servers of the zone have a change. 0 selects the default: 30, or 60 for Route 53.",
)
@click.option(
    "--private/--no-private", default=None, help="Also publish the private addresses that nodes advertise. Default: no"
)
@yes_option
@wait_options(_WAIT_TIMEOUT_S)
@cluster_wide
def add(
    zone: str, projects: str | None, file: str | None, yes: bool, wait: bool, wait_timeout: float, **changes: Any
) -> None:
    """Let the cluster manage records in ZONE, or change the settings of that zone.

    The secret is a Cloudflare API token, an AWS secret access key or the secret of a TSIG key. Without --file, you
    enter it at a hidden prompt. It is stored encrypted. Existing records stay unchanged until you adopt them.

    The settings that you omit keep their values. The command asks before it removes a project from the zone.
    """
    from cloudless.client.operations.network.public_dns import find_zone, merge_settings, set_zone
    from cloudless.rpc.v1.objects_pb2 import DnsZoneSettings

    changes["namespaces"] = None if projects is None else projects.replace(",", " ").split()
    with current().client() as client:
        existing = find_zone(client, zone)
        if existing is None and None in (changes["provider"], projects):
            raise click.UsageError(f"zone {zone} is new, so --provider and --projects are required")
        stored = existing.settings if existing else DnsZoneSettings()
        settings = merge_settings(stored, changes)
        secret = read_text_value(f"Secret for {zone}", file, SECRET_FILE_BYTES_MAX).strip()
        if removed := ", ".join(name for name in stored.namespaces if name not in settings.namespaces):
            confirm_plan(f"--projects omits {removed}. Stop managing their records in zone {zone}?", yes=yes)
        set_zone(client, zone, settings, secret)
        _show_result(client, zone, wait_timeout if wait else None)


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
@wait_options(_WAIT_TIMEOUT_S)
@cluster_wide
def adopt(host: str, wait: bool, wait_timeout: float) -> None:
    """Replace the existing A, AAAA or CNAME records of the route HOST with the addresses of the cluster."""
    from cloudless.client.operations.network.public_dns import adopt_name

    with current().client() as client:
        adopt_name(client, host)
        _show_result(client, host, wait_timeout if wait else None)


def _show_result(client: Client, name: str, wait_timeout_s: float | None) -> None:
    from cloudless.cli.output.dns_zones import show_zones
    from cloudless.client.operations.network.public_dns import list_updated_zones, list_zones, require_updated

    if wait_timeout_s is None:
        return show_zones(current(), list_zones(client))
    zones = list_updated_zones(client, name, wait_timeout_s)
    show_zones(current(), zones)
    require_updated(zones, name)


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
