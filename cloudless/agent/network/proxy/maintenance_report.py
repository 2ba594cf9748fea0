"""Determine which maintenance switches the proxy has applied, so that a command can wait for them."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.network.maintenance.digest import digest_services
from cloudless.core.network.proxy.caddy_config_snippets import MAINTENANCE, PAGES
from cloudless.core.network.proxy.served_routes import Item, ServedRoute
from cloudless.core.network.service_map import ServiceMap

PENDING = "pending"
"""This differs from every digest. The previous digest would be wrong, because a part of a change may be in effect."""
Files = Mapping[str, Mapping[str, str]]


class MaintenanceReport:
    """`digest` is the value of `NodeNetwork.maintenance_digest`."""

    def __init__(self) -> None:
        self.digest = ""
        self._wanted_digest = ""
        self._wanted_files: Files = {}
        self._has_message = False
        self._wanted_ranges: set[tuple[str, tuple[str, ...]]] = set()

    def expect(self, services: ServiceMap, plan: tuple[Item, ...], files: Files) -> None:
        closed = {f"{service.namespace}/{service.name}" for service in services.services if service.maintenance}
        self._wanted_digest = digest_services(services.services) if plan else ""
        self._wanted_files = files
        self._has_message = any(service.maintenance and service.maintenance.message for service in services.services)
        self._wanted_ranges = {entry for entry in _list_ranges(plan) if entry[0] in closed}

    def update(self, loaded: tuple[Item, ...], written: Files, *, lacks_pages: bool) -> bool:
        """Return whether the digest has changed."""
        if self.digest == self._wanted_digest:
            return False
        has_files = all(written.get(name, {}) == self._wanted_files.get(name, {}) for name in (MAINTENANCE, PAGES))
        lacks_message = lacks_pages and self._has_message
        is_applied = has_files and not lacks_message and self._wanted_ranges <= _list_ranges(loaded)
        previous, self.digest = self.digest, self._wanted_digest if is_applied else PENDING
        return self.digest != previous


def _list_ranges(plan: tuple[Item, ...]) -> set[tuple[str, tuple[str, ...]]]:
    return {(item.owner, item.maintenance_allow_from) for item in plan if isinstance(item, ServedRoute)}
