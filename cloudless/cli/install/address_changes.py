"""Check the addresses of the services that are installed on this host. This works without a cluster."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.adapters.address_watch import AddressWatch
from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout
from cloudless.cli.install.uninstall import InstalledService
from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.errors import BadSettings, NotFound


def list_address_changes() -> Iterator[tuple[str, AddressChange]]:
    for role in (COORDINATOR, AGENT):
        try:
            settings = InstalledService(role, Layout()).read_settings()
        except (NotFound, BadSettings):  # Only root can read the settings.
            continue
        change = AddressWatch(settings).find_change()
        if change and change.needs_repair:
            yield settings.node_id, change
