"""Detect that this host has lost the IP address that a coordinator or an agent has advertised.

A host behind NAT advertises an address that it never has. An address therefore counts as lost only if the host had it
before, which a file in the data directory records. The file is a cache, and can be deleted at any time.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.adapters.host.local_address import find_default_address, find_local_address, is_assigned
from cloudless.core.cluster.seeds.addresses import is_ip, join_address
from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.cluster.seeds.seeds import parse_seed
from cloudless.settings import AgentSettings, CoordinatorSettings

FILE_NAME = "host-addresses.json"
"""Maps each address to whether a setting contained it."""
_ANY_PORT = 9


class AddressWatch:
    def __init__(self, settings: AgentSettings | CoordinatorSettings) -> None:
        self._path = settings.data_dir / FILE_NAME
        self._advertised = _collect_ips([settings.advertise_address])
        self._configured = set() if settings.advertises_host_name else set(self._advertised)
        if isinstance(settings, CoordinatorSettings):
            self._advertised |= _collect_ips([settings.raft_address])
            self._configured |= _collect_ips([settings.raft_address])
        else:
            self._configured |= _collect_ips(settings.coordinators)  # These include the host's own coordinator.
        self._in_use = self._advertised | self._configured
        self._recorded = _read_addresses(self._path)
        self._detected_earlier = [ip for ip, was_configured in self._recorded.items() if not was_configured]

    def record(self) -> None:
        """Record the advertised addresses that the host has now. A failed write is repeated by the next call."""
        with suppress(OSError):
            owned = set(filter(is_assigned, self._advertised)) | (self._recorded.keys() & self._in_use)
            addresses = {ip: ip in self._configured for ip in sorted(owned)}
            if addresses != self._recorded:
                write_durably(self._path, json.dumps(addresses))
                self._recorded = addresses

    def find_change(self) -> AddressChange | None:
        """A host that has no address at all, for example while it boots, has not changed its address."""
        with suppress(OSError):
            for old in (*sorted(self._recorded.keys() & self._in_use), *self._detected_earlier):
                if not is_assigned(old) and (new := _find_successor(old)):
                    return AddressChange(old, new, needs_repair=old in self._in_use)
        return None

    def list_moved_seeds(self, seeds: Iterable[str]) -> list[str]:
        """Return the new addresses of the seeds that refer to this host by its old address."""
        if (change := self.find_change()) is None:
            return []
        return [join_address(change.new, seed.port) for seed in map(parse_seed, seeds) if seed.host == change.old]


def _find_successor(old: str) -> str:
    """Prefer the host's address in the network of the old address."""
    return find_local_address([join_address(old, _ANY_PORT)]) or find_default_address()


def _collect_ips(addresses: Iterable[str]) -> set[str]:
    hosts = (address.rpartition(":")[0].strip("[]") for address in addresses)
    return {host for host in hosts if is_ip(host) and not ip_address(host).is_loopback}


def _read_addresses(path: Path) -> dict[str, bool]:
    try:
        stored = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return {}
    return {ip: bool(value) for ip, value in stored.items() if is_ip(ip)} if isinstance(stored, dict) else {}
