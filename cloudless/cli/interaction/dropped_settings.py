"""Show the options that a repeated command omits, before the command replaces all stored settings.

A value that the user replaces explicitly is not listed. Without a terminal, the command continues after the warning.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import click

from cloudless.cli.options.confirmation import is_interactive
from cloudless.core.network.public_dns.zone_catalog import PROVIDERS
from cloudless.rpc.v1.objects_pb2 import DnsZoneSettings, PreviewSettings


def list_dropped_zone_options(stored: DnsZoneSettings, requested: DnsZoneSettings) -> Iterator[str]:
    if projects := [name for name in stored.namespaces if name not in requested.namespaces]:
        yield f"{','.join(projects)} in --projects"
    default_ttl_s, default_propagation_s = PROVIDERS[requested.provider]
    if not requested.ttl_s and stored.ttl_s != default_ttl_s:
        yield f"--ttl {stored.ttl_s}"
    if not requested.propagation_s and stored.propagation_s != default_propagation_s:
        yield f"--propagation {stored.propagation_s}"
    if stored.private and not requested.private:
        yield "--private"


def list_dropped_preview_options(
    stored: PreviewSettings, requested: PreviewSettings, completed: PreviewSettings
) -> Iterator[str]:
    """`completed` is the request with the cluster's defaults and normalized names."""
    yield from (f"--volume {name}" for name in stored.volumes if name not in completed.volumes)
    yield from (f"--secret {name}" for name in stored.secrets if name not in completed.secrets)
    yield from (f"--allow-from {cidr}" for cidr in stored.allow_from if cidr not in completed.allow_from)
    if stored.allow_outbound and not completed.allow_outbound:
        yield "--allow-outbound"
    if not requested.memory_mb and stored.memory_mb != completed.memory_mb:
        yield f"--memory {stored.memory_mb}Mi"
    if not requested.disk_mb and stored.disk_mb != completed.disk_mb:
        yield f"--disk {stored.disk_mb}Mi"
    if not requested.ttl_s and stored.ttl_s != completed.ttl_s:
        yield f"--ttl {stored.ttl_s}s"


def confirm_dropped_options(owner: str, dropped: Sequence[str], *, yes: bool) -> None:
    """Raises Abort if the user declines."""
    if not dropped:
        return
    click.echo(f"warning: this command drops these settings of {owner}; to keep them, repeat it with:", err=True)
    for option in dropped:
        click.echo(f"  {option}", err=True)
    if is_interactive() and not yes:
        click.confirm("Drop these settings?", abort=True, err=True)
