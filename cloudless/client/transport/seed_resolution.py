"""Resolve the configured seed addresses and DNS names to coordinator addresses. DNS lookups happen once, on first use.

IP addresses and plain host names are passed to gRPC unchanged. `dns+` and `srv+` seeds are resolved to their current
records, in the order in which they should be tried. See `cloudless.core.cluster.seeds.seeds` for the syntax.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.cluster.seeds.seeds import Seed, SeedKind, parse_dns_servers, parse_seed
from cloudless.errors import BadSettings, FieldViolation, Unavailable

DNS_SERVER = "CLOUDLESS_DNS_SERVER"
PROBE_TIMEOUT_S = 1.0
"""The timeout for probing which server listens at an address."""
_DNS_SEED_KINDS = (SeedKind.DNS, SeedKind.SRV)


def find_addresses(seeds: tuple[str, ...], environ: Mapping[str, str]) -> tuple[str, ...]:
    """Resolve seed addresses and DNS names to coordinator addresses.

    Raises Unavailable if no address is found, or BadSettings if the DNS server setting is invalid.
    """
    parsed = tuple(parse_seed(seed) for seed in seeds)
    if not any(seed.kind in _DNS_SEED_KINDS for seed in parsed):
        return seeds
    return _resolve_seeds(parsed, _read_servers(environ))


def _read_servers(environ: Mapping[str, str]) -> tuple[tuple[str, int], ...]:
    text = environ.get(DNS_SERVER, "").strip()
    try:
        return parse_dns_servers(text) if text else ()
    except ValueError as error:
        raise BadSettings([FieldViolation(DNS_SERVER, f"{error}, not {text!r}")]) from error


def _resolve_seeds(seeds: tuple[Seed, ...], servers: tuple[tuple[str, int], ...]) -> tuple[str, ...]:
    import random

    from cloudless.adapters.clock_and_ids import SystemClock
    from cloudless.adapters.seeds.dns_lookup import NetworkLookup
    from cloudless.adapters.seeds.seed_resolver import SeedResolver
    from cloudless.client.transport.helper_thread import run_coroutine
    from cloudless.core.cluster.seeds.endpoint_order import order_endpoints

    resolver = SeedResolver(seeds, NetworkLookup(servers), SystemClock())
    run_coroutine(resolver.refresh())
    endpoints = order_endpoints(resolver.current(), random.random)
    if not endpoints:
        reasons = "; ".join(f"{seed}: {reason}" for seed, reason in resolver.problems().items())
        raise Unavailable(
            f"no coordinator found in DNS: {reasons}",
            hint=f"specify addresses with --coordinator or CLOUDLESS_COORDINATORS, or set {DNS_SERVER} to a "
            "DNS server that can resolve the name",
        )
    return tuple(endpoint.address for endpoint in endpoints)
