"""Resolve the configured coordinator host names (seeds) to addresses, and cache the results.

Lookups happen only when `refresh` is called, and only for expired entries. A result is cached for its TTL, within fixed
bounds. A failed lookup is retried with exponential backoff.

A seed's addresses are replaced only by a non-empty result. Timeouts, errors and NXDOMAIN leave the previous addresses
in place, because a stale address costs only a failed connection attempt, while having no addresses makes the cluster
unreachable.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from cloudless.adapters.seeds.dns_lookup import Lookup, LookupFailed, LookupKind, LookupRecord, LookupResult
from cloudless.core.backoff import compute_backoff
from cloudless.core.cluster.seeds.addresses import is_ip, join_address
from cloudless.core.cluster.seeds.endpoint_order import Endpoint, merge_endpoints
from cloudless.core.cluster.seeds.seeds import Seed, SeedKind
from cloudless.ports import Clock

TTL_MIN_S = 2.0
TTL_MAX_S = 300.0
# Cache empty results only briefly, so that a caller does not wait minutes for the first address.
TTL_EMPTY_MAX_S = 10.0
RETRY_FIRST_S = 0.5
RETRY_MAX_S = 5.0
TARGETS_MAX = 32
"""The maximum number of SRV targets to resolve. A cluster has at most seven voting coordinators."""
ENDPOINTS_MAX = 64


@dataclass(slots=True)
class _CachedQuery:
    """The cached result of one DNS query, and the time at which the query must be repeated."""

    records: tuple[LookupRecord, ...] = ()
    due_s: float = -math.inf
    failures: int = 0
    problem: str = ""


@dataclass(slots=True)
class _SeedState:
    """The current endpoints of one seed, and the error from its last lookup, if any."""

    endpoints: tuple[Endpoint, ...] = ()
    problem: str = ""
    queries: set[tuple[str, LookupKind]] = field(default_factory=set)


class SeedResolver:
    """Resolves seeds to endpoints. It is safe to call `refresh` concurrently."""

    def __init__(self, seeds: Iterable[Seed], lookup: Lookup, clock: Clock) -> None:
        self.seeds = tuple(seeds)
        self._lookup = lookup
        self._clock = clock
        self._cache: dict[tuple[str, LookupKind], _CachedQuery] = {}
        self._states = {seed: _SeedState(endpoints=_initial_endpoints(seed)) for seed in self.seeds}
        self._refreshing = asyncio.Lock()

    def current(self) -> tuple[Endpoint, ...]:
        """Return the cached coordinator endpoints, with duplicate addresses removed."""
        return tuple(merge_endpoints((e for state in self._states.values() for e in state.endpoints), ()))[
            :ENDPOINTS_MAX
        ]

    def problems(self) -> dict[str, str]:
        """Return the DNS error message for each seed host name whose lookup failed. Only the last lookup of each seed
        counts.
        """
        return {str(seed): state.problem for seed, state in self._states.items() if state.problem}

    def unresolved(self) -> dict[str, str]:
        """Return the seed host names that could not be resolved, with their error messages."""
        return {
            str(seed): state.problem or "not resolved yet"
            for seed, state in self._states.items()
            if not state.endpoints
        }

    def pause_s(self) -> float:
        """Return the number of seconds until the next DNS lookup is due. Return infinity if no lookup is needed."""
        if any(seed.kind is not SeedKind.ADDRESS and not self._states[seed].queries for seed in self.seeds):
            return 0.0
        due_s = (self._cache[key].due_s for state in self._states.values() for key in state.queries)
        return max(0.0, min(due_s, default=math.inf) - self._clock.monotonic_s())

    async def refresh(self) -> bool:
        """Refresh the expired DNS cache entries, and return whether the endpoints changed.

        This method takes at most a few seconds and never raises an exception.
        """
        async with self._refreshing:
            before = self.current()
            await asyncio.gather(*(self._resolve(seed) for seed in self.seeds if seed.kind is not SeedKind.ADDRESS))
            used = {key for state in self._states.values() for key in state.queries}
            self._cache = {key: entry for key, entry in self._cache.items() if key in used}
            return self.current() != before

    async def _resolve(self, seed: Seed) -> None:
        state, queries = self._states[seed], set[tuple[str, LookupKind]]()
        match seed.kind:
            case SeedKind.SRV:
                services = await self._lookup_cached(seed.host, LookupKind.SRV, queries)
                services = tuple(sorted(services, key=lambda r: (r.priority, -r.weight, r.host)))[:TARGETS_MAX]
                targets = await asyncio.gather(*(self._lookup_addresses(r.host, queries) for r in services))
                endpoints = [
                    Endpoint(join_address(host, record.port), record.priority, record.weight)
                    for record, hosts in zip(services, targets, strict=True)
                    for host in hosts
                ]
            case SeedKind.DNS:
                hosts = await self._lookup_addresses(seed.host, queries)
                endpoints = [Endpoint(join_address(host, seed.port)) for host in hosts]
            case _:
                records = await self._lookup_cached(seed.host, LookupKind.MACHINE, queries)
                # If there is only one address, keep the name. It is more readable and stays valid if the host moves.
                hosts = [record.host for record in records] if len(records) > 1 else [seed.host]
                endpoints = [Endpoint(join_address(host, seed.port)) for host in hosts]
        problems = sorted(
            {f"{name}: {reason}" for name, kind in queries if (reason := self._cache[name, kind].problem)}
        )
        if not endpoints and not problems:
            problems = [
                f"host name {seed.host} has no DNS records of type "
                f"{'SRV' if seed.kind is SeedKind.SRV else 'A or AAAA'}"
            ]
        if endpoints:
            state.endpoints = tuple(dict.fromkeys(endpoints))
        state.problem = "; ".join(problems)
        state.queries = queries

    async def _lookup_addresses(self, name: str, queries: set[tuple[str, LookupKind]]) -> list[str]:
        if is_ip(name):
            return [name]
        families = await asyncio.gather(
            *(self._lookup_cached(name, kind, queries) for kind in (LookupKind.A, LookupKind.AAAA))
        )
        return sorted({record.host for records in families for record in records})

    async def _lookup_cached(
        self, name: str, kind: LookupKind, queries: set[tuple[str, LookupKind]]
    ) -> tuple[LookupRecord, ...]:
        """Return the cached DNS records for a name. If the records have expired, look them up again first."""
        queries.add((name, kind))
        entry = self._cache.setdefault((name, kind), _CachedQuery())
        now_s = self._clock.monotonic_s()
        if entry.due_s > now_s:
            return entry.records
        try:
            result: LookupResult = await self._lookup.resolve(name, kind)
        except LookupFailed as error:
            entry.failures += 1
            delay_s = compute_backoff(entry.failures, RETRY_FIRST_S, RETRY_MAX_S)
            entry.problem = str(error)
        else:
            delay_s = min(max(result.ttl_s, TTL_MIN_S), TTL_MAX_S if result.records else TTL_EMPTY_MAX_S)
            entry.records = result.records
            entry.failures = 0
            entry.problem = ""
        entry.due_s = self._clock.monotonic_s() + delay_s
        return entry.records


def _initial_endpoints(seed: Seed) -> tuple[Endpoint, ...]:
    """Return the endpoints to use for a configured coordinator address (seed) until DNS results are available. An
    address or a plain host name is used as is. Other seeds have no initial endpoints.
    """
    if seed.kind in (SeedKind.ADDRESS, SeedKind.NAME):
        return (Endpoint(join_address(seed.host, seed.port)),)
    return ()
