"""Resolve the host names of routes periodically, and report those that have disappeared or lead to no proxy."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

from cloudless.adapters.seeds.dns_lookup import Lookup, LookupFailed, LookupKind, NameNotFound, NetworkLookup
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.routes.access_problems import (
    report_missing_name,
    report_moved_name,
    report_offline_targets,
)
from cloudless.core.monitoring.what_if.name_outcomes import (
    ResolvedNames,
    find_managing_zone,
    map_nodes_by_address,
)
from cloudless.core.network.certificates.tls_hosts import map_routed
from cloudless.core.network.external_access.node_network_status import list_nodes
from cloudless.core.network.external_access.routes import list_routes
from cloudless.core.network.public_dns.node_addresses import collect_addresses, list_healthy
from cloudless.core.state.cluster_view import View
from cloudless.ports import Clock

CHECK_PERIOD_S = 10.0
LOOKUP_PERIOD_S = 50.0
LOOKUPS_MAX = 4
RESOLVE_TIMEOUT_S = 2.0
CONFIRMATIONS_MIN = 3
MOVED_WARNING_S = 3600.0
PROBLEMS_MAX = 16
"""Limits the size of the heartbeats that carry the problems."""
_RESERVED_SUFFIXES = tuple(".test .example .invalid .local .example.com .example.net .example.org".split())


@dataclass(slots=True)
class _History:
    """`changes` counts the consecutive lookups that found a missing or moved name."""

    due_s: float = -inf
    at_proxy_s: float = -inf
    has_resolved: bool = False
    addresses: Sequence[str] = ()
    changes: int = 0
    problem: ClusterProblem | None = None


@dataclass(slots=True, kw_only=True)
class RouteDnsCheck:
    clock: Clock
    get_view: Callable[[], View]
    lookup: Lookup = field(default_factory=NetworkLookup)
    ignored_suffixes: tuple[str, ...] = _RESERVED_SUFFIXES
    _hosts: dict[str, _History] = field(default_factory=dict)

    @property
    def problems(self) -> list[ClusterProblem]:
        problems = (history.problem for history in self._hosts.values() if history.problem)
        return sorted((*problems, *self._find_offline_targets()), key=lambda problem: problem.id)[:PROBLEMS_MAX]

    def _find_offline_targets(self) -> Iterator[ClusterProblem]:
        view = self.get_view()
        offline = {address: node.id for address, node in map_nodes_by_address(view).items() if not node.reachable}
        for host, (namespace, _) in map_routed(view).items() if offline else ():
            addresses = self._hosts[host].addresses if host in self._hosts else ()
            node_ids = [offline[address] for address in addresses if address in offline]
            is_total, zone = len(node_ids) == len(addresses), find_managing_zone(view, host, namespace, addresses)
            if node_ids and (zone is None or not collect_addresses(list_healthy(view), zone)):
                yield report_offline_targets(host, sorted(set(node_ids)), is_total=is_total)

    async def resolve_routes(self, namespace: str = "") -> ResolvedNames:
        """Look up the names of a namespace's routes, or of all routes. A slow lookup yields the previous result."""
        routes = (entry for entry in list_routes(self.get_view()) if namespace in ("", entry.workload.namespace))
        names = {entry.host: entry.host.replace("*.", "any-name.") for entry in routes}
        resolved = {host: self._hosts.get(host, _History()).addresses for host in names if _is_dns_name(names[host])}
        pending = iter(sorted(resolved, key=lambda host: not self._is_checked(names[host])))

        async def resolve_pending() -> None:
            for host in pending:
                with suppress(LookupFailed):
                    resolved[host] = await self._resolve(names[host])

        with suppress(TimeoutError):
            async with asyncio.timeout(RESOLVE_TIMEOUT_S):
                await asyncio.gather(*(resolve_pending() for _ in range(LOOKUPS_MAX)))
        # A name in a reserved domain is only expected to resolve on some LANs.
        return {host: addresses for host, addresses in resolved.items() if addresses or self._is_checked(names[host])}

    async def _resolve(self, host: str) -> list[str]:
        with suppress(NameNotFound):
            result = await self.lookup.resolve(f"{host}.", LookupKind.MACHINE)  # the dot disables search domains
            return sorted(record.host for record in result.records)
        return []

    async def run(self) -> None:
        while True:
            await self.clock.sleep(CHECK_PERIOD_S)
            await self.check()

    async def check(self) -> None:
        view, now_s = self.get_view(), self.clock.monotonic_s()
        hosts = filter(self._is_checked, (entry.host for entry in list_routes(view)))
        self._hosts = {host: self._hosts.get(host) or _History() for host in hosts}
        if due := sorted((history.due_s, host) for host, history in self._hosts.items() if history.due_s <= now_s):
            nodes = [node for node in list_nodes(view, restricted=False) if node.proxy]
            proxies = {address for node in nodes for address in node.addresses}
            await asyncio.gather(*(self._check_host(host, proxies, now_s) for _, host in due[:LOOKUPS_MAX]))

    def _is_checked(self, host: str) -> bool:
        return _is_dns_name(host) and not f".{host}".endswith(self.ignored_suffixes)

    async def _check_host(self, host: str, proxies: set[str], now_s: float) -> None:
        history = self._hosts[host]
        history.due_s = now_s + LOOKUP_PERIOD_S
        try:
            addresses = history.addresses = await self._resolve(host)
        except LookupFailed:
            return
        history.has_resolved |= bool(addresses)
        problem = None
        if proxies.intersection(addresses):
            history.at_proxy_s = now_s
        elif not addresses and history.has_resolved:
            problem = report_missing_name(host)
        elif now_s - history.at_proxy_s < MOVED_WARNING_S:
            problem = report_moved_name(host, addresses)
        if problem is None or (history.problem and history.problem.id != problem.id):
            history.changes, history.problem = 0, None
        if problem:
            history.changes += 1
            if history.changes >= CONFIRMATIONS_MIN:
                history.problem = problem
            else:
                history.due_s = -inf


def _is_dns_name(host: str) -> bool:
    prefix, _, last_label = host.rpartition(".")
    return bool(prefix) and "*" not in host and not last_label.isdigit() and last_label != "localhost"
