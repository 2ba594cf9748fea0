"""The interface of a DNS provider."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from cloudless.core.network.public_dns.record_sets import RecordSet, Replacement

REQUEST_TIMEOUT_S = 10
TYPES = ("A", "AAAA", "CNAME", "NS", "TXT")


class ZoneFullError(Exception):
    """A write would exceed the provider's record quota."""


class Login(NamedTuple):
    zone: str
    server: str
    key_name: str
    secret: str


class Provider(Protocol):
    """The methods block, and raise ZoneFullError or the exceptions of the provider's library."""

    def read(self) -> Iterable[RecordSet]:
        """Return the zone's record sets of the `TYPES`."""

    def write(self, steps: Sequence[Replacement]) -> None:
        """Apply all replacements, or none if one of the old sets has changed."""
