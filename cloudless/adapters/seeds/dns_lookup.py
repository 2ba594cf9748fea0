"""Look up DNS records and their TTLs, either directly or through the system resolver.

`dns+` and `srv+` seeds query DNS directly with dnspython, because the system resolver does not expose TTLs or SRV
records. The DNS servers come from the settings or from /etc/resolv.conf. That file is read for every query, because
hosts can move between networks.

Plain names use the system resolver, so that /etc/hosts applies. The system resolver can block indefinitely, so each
name gets its own daemon thread instead of a thread from the pool that disk writes use.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import socket
import threading
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any, Protocol

# The timeout for one DNS server, and the total timeout of a lookup across all servers and attempts.
SERVER_TIMEOUT_S = 1.0
LOOKUP_TIMEOUT_S = 3.0
# The system resolver does not report a TTL.
SYSTEM_TTL_S = 30.0


class LookupKind(Enum):
    """The type of record to look up. `MACHINE` requests addresses from the system resolver."""

    A = "A"
    AAAA = "AAAA"
    SRV = "SRV"
    MACHINE = "machine"


@dataclass(frozen=True, slots=True)
class LookupRecord:
    """One record from a lookup: either an IP address, or the target name and port of an SRV record."""

    host: str
    port: int = 0
    priority: int = 0
    weight: int = 1


@dataclass(frozen=True, slots=True)
class LookupResult:
    """The result of a lookup. `records` is empty if the name exists but has no records of the requested type."""

    records: tuple[LookupRecord, ...]
    ttl_s: float


class LookupFailed(Exception):
    """Raised when a name lookup fails. The message contains a human-readable reason."""


class NameNotFound(LookupFailed):
    """The resolver works, and reports that the name does not exist or has no address."""


class Lookup(Protocol):
    async def resolve(self, name: str, kind: LookupKind) -> LookupResult:
        """Look up the DNS records for a host name. Raises LookupFailed on an error or after `LOOKUP_TIMEOUT_S`."""
        ...


class NetworkLookup:
    """Performs real name lookups over the network.

    `servers` lists DNS servers as (address, port) pairs. If it is empty, the servers in /etc/resolv.conf are used.
    """

    def __init__(self, servers: tuple[tuple[str, int], ...] = ()) -> None:
        self._servers = servers
        self._system = SystemResolver()

    async def resolve(self, name: str, kind: LookupKind) -> LookupResult:
        """Query the DNS servers for the records of a host name. Raises LookupFailed on an error or after
        `LOOKUP_TIMEOUT_S`.
        """
        if kind is not LookupKind.MACHINE:
            # can take a second on a busy machine, so keep it out of the timeout
            importlib.import_module("dns.asyncresolver")
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                return await (self._system.resolve(name) if kind is LookupKind.MACHINE else self._query_dns(name, kind))
        except TimeoutError:
            source = "the system resolver" if kind is LookupKind.MACHINE else "the DNS servers"
            raise LookupFailed(f"{source} did not respond") from None

    async def _query_dns(self, name: str, kind: LookupKind) -> LookupResult:
        import dns.exception
        import dns.resolver

        try:
            resolver = self._resolver()
            # Explicitly configured servers are meant for these exact names, so do not apply the host's search domains.
            answer = await resolver.resolve(name, kind.value, search=not self._servers, raise_on_no_answer=False)
        except dns.resolver.NXDOMAIN:
            raise NameNotFound("the name does not exist") from None
        except dns.resolver.NoNameservers:
            raise LookupFailed("none of the DNS servers could answer the query") from None
        except dns.exception.Timeout:
            raise LookupFailed("the DNS servers did not respond") from None
        except dns.resolver.NoResolverConfiguration:
            raise LookupFailed("no DNS server is configured in /etc/resolv.conf") from None
        except (dns.exception.DNSException, OSError, ValueError) as error:
            raise LookupFailed(str(error) or type(error).__name__) from error
        read: Callable[[Any], LookupRecord] = (
            _read_service if kind is LookupKind.SRV else lambda data: LookupRecord(data.address)
        )
        records = tuple(read(data) for data in answer.rrset or ())
        return LookupResult(tuple(r for r in records if r.host), float(answer.chaining_result.minimum_ttl))

    def _resolver(self) -> Any:
        import dns.asyncresolver
        import dns.nameserver

        resolver = dns.asyncresolver.Resolver(configure=not self._servers)
        if self._servers:
            resolver.nameservers = [dns.nameserver.Do53Nameserver(host, port) for host, port in self._servers]
        resolver.timeout = SERVER_TIMEOUT_S
        resolver.lifetime = LOOKUP_TIMEOUT_S - 0.3
        return resolver


def _read_service(data: Any) -> LookupRecord:
    """Convert an SRV record to a LookupRecord.

    The target "." means that the service is not available (RFC 2782), and results in an empty host.
    """
    return LookupRecord(data.target.to_text(omit_final_dot=True).strip("."), data.port, data.priority, data.weight)


class SystemResolver:
    """Resolves names with getaddrinfo. Concurrent lookups of the same name share one call."""

    def __init__(self, getaddrinfo: Callable[..., list[Any]] = socket.getaddrinfo) -> None:
        self._getaddrinfo = getaddrinfo
        self._pending: dict[str, asyncio.Future[LookupResult]] = {}

    async def resolve(self, name: str) -> LookupResult:
        """Resolve a name to IP addresses with the system resolver. Raises LookupFailed."""
        if name not in self._pending:
            loop = asyncio.get_running_loop()
            pending = self._pending[name] = loop.create_future()
            pending.add_done_callback(lambda done: done.cancelled() or done.exception())
            threading.Thread(
                target=self._resolve_in_thread, args=(name, loop, pending), daemon=True, name=f"resolve-{name}"
            ).start()
        # A caller can be canceled but the thread cannot, so later callers wait for the same result.
        pending = self._pending[name]
        await asyncio.wait([pending])
        return pending.result()

    def _resolve_in_thread(
        self, name: str, loop: asyncio.AbstractEventLoop, pending: asyncio.Future[LookupResult]
    ) -> None:
        result: LookupResult | LookupFailed
        try:
            answers = self._getaddrinfo(name, None, type=socket.SOCK_STREAM)
            addresses = dict.fromkeys(str(answer[4][0]) for answer in answers)
            result = LookupResult(tuple(LookupRecord(address) for address in addresses), SYSTEM_TTL_S)
        except (OSError, UnicodeError) as error:
            is_missing = isinstance(error, socket.gaierror) and error.errno in (socket.EAI_NONAME, socket.EAI_NODATA)
            result = (NameNotFound if is_missing else LookupFailed)(getattr(error, "strerror", None) or str(error))
        with contextlib.suppress(RuntimeError):  # the event loop has closed in the meantime
            loop.call_soon_threadsafe(self._set_result, name, pending, result)

    def _set_result(
        self, name: str, pending: asyncio.Future[LookupResult], result: LookupResult | LookupFailed
    ) -> None:
        self._pending.pop(name, None)
        if isinstance(result, LookupResult):
            pending.set_result(result)
        else:
            pending.set_exception(result)
