"""The DNS zones in which the cluster manages the records of its routes."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.secret import SecretVersion
from cloudless.core.model.unknown_fields import Evolving, Record

MANAGED, PENDING, FOREIGN, FAILING, UNUSED = "MANAGED", "PENDING", "FOREIGN", "FAILING", "UNUSED"


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsZoneSettings(Evolving):
    """`objects.proto` describes the fields."""

    provider: str = ""
    server: str = ""
    key_name: str = ""
    namespaces: tuple[str, ...] = ()
    ttl_s: int = 0
    propagation_s: int = 0
    private: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsZone(Record):
    """`adopting` lists the host names whose existing records the leader may replace once.

    A restore sets `paused`. Among the copies of a cluster, the one with the latest `claimed_at_ms` owns the records.
    """

    name: str
    settings: DnsZoneSettings = DnsZoneSettings()
    secret: SecretVersion | None = None
    adopting: tuple[str, ...] = ()
    generation: int = 0
    paused: bool = False
    claimed_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsName(Evolving):
    """A host name, or the name of an ACME challenge. `values` are the records that the cluster has created."""

    name: str
    state: str = ""
    values: tuple[str, ...] = ()
    message: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsZoneStatus(Record):
    """The leader's last reading of a zone. Resolvers may still return the withdrawn `cached_addresses`."""

    name: str
    names: tuple[DnsName, ...] = ()
    cached_addresses: tuple[str, ...] = ()
    error: str = ""
    generation: int = 0
