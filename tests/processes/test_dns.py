"""What is asked of a real DNS server, and what its answers, errors and silences are made of."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.seeds.dns_lookup import (
    LookupFailed,
    LookupKind,
    LookupRecord,
    LookupResult,
    NetworkLookup,
)
from cloudless.adapters.seeds.seed_resolver import SeedResolver
from cloudless.core.cluster.seeds.endpoint_order import Endpoint
from cloudless.core.cluster.seeds.seeds import parse_seeds
from tests.integration.dns_server import HOST, DnsServer
from tests.waiting import DEADLINE_S, NEVER_S

pytestmark = pytest.mark.integration

NAME = "c.example.org"
SERVICE = "_cloudless._tcp.example.org"


@pytest.fixture
def server() -> Iterator[DnsServer]:
    made = DnsServer(ttl_s=60)
    made.start()
    yield made
    made.stop()


def lookup_of(*servers: DnsServer) -> NetworkLookup:
    return NetworkLookup(tuple((HOST, one.port) for one in servers))


async def test_all_addresses_of_both_families_are_found_with_their_ttl(server: DnsServer) -> None:
    server.hold(NAME, "A", "10.0.0.1", "10.0.0.2")
    server.hold(NAME, "AAAA", "fd00::1")
    lookup = lookup_of(server)
    found = await lookup.resolve(NAME, LookupKind.A)
    assert (sorted(record.host for record in found.records), found.ttl_s) == (["10.0.0.1", "10.0.0.2"], 60)
    assert await lookup.resolve(NAME, LookupKind.AAAA) == LookupResult((LookupRecord("fd00::1"),), 60)


async def test_an_alias_is_followed_and_holds_as_long_as_the_shorter_of_both(server: DnsServer) -> None:
    server.hold("alias.example.org", "CNAME", NAME)
    server.hold(NAME, "A", "10.0.0.1")
    assert await lookup_of(server).resolve("alias.example.org", LookupKind.A) == LookupResult(
        (LookupRecord("10.0.0.1"),), 60
    )


async def test_services_are_found_with_port_priority_and_weight_and_a_dot_means_none(server: DnsServer) -> None:
    server.hold(SERVICE, "SRV", "10 60 8080 a.example.org.", "20 40 9090 b.example.org.")
    found = await lookup_of(server).resolve(SERVICE, LookupKind.SRV)
    assert sorted(found.records, key=lambda record: record.priority) == [
        LookupRecord("a.example.org", 8080, 10, 60),
        LookupRecord("b.example.org", 9090, 20, 40),
    ]
    server.hold(SERVICE, "SRV", "0 0 0 .")
    assert (await lookup_of(server).resolve(SERVICE, LookupKind.SRV)).records == ()


async def test_a_name_without_such_records_is_an_empty_answer_and_no_name_is_said_so(server: DnsServer) -> None:
    server.hold(NAME, "A", "10.0.0.1")
    assert (await lookup_of(server).resolve(NAME, LookupKind.AAAA)).records == ()
    with pytest.raises(LookupFailed, match="the name does not exist"):
        await lookup_of(server).resolve("other.example.org", LookupKind.A)


async def test_a_server_that_errs_is_said_so(server: DnsServer) -> None:
    for rcode in ("SERVFAIL", "REFUSED"):
        server.rcode = rcode
        with pytest.raises(LookupFailed, match="none of the DNS servers could answer"):
            await lookup_of(server).resolve(NAME, LookupKind.A)


async def test_silence_is_given_up_in_time(server: DnsServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cloudless.adapters.seeds.dns_lookup.SERVER_TIMEOUT_S", NEVER_S)
    monkeypatch.setattr("cloudless.adapters.seeds.dns_lookup.LOOKUP_TIMEOUT_S", 0.5)
    server.silent = True
    with pytest.raises(LookupFailed, match="the DNS servers did not respond"):
        await asyncio.wait_for(lookup_of(server).resolve(NAME, LookupKind.A), DEADLINE_S)


async def test_the_second_server_is_asked_when_the_first_errs(server: DnsServer) -> None:
    first = DnsServer(rcode="SERVFAIL")
    first.start()
    server.hold(NAME, "A", "10.0.0.1")
    try:
        assert (await lookup_of(first, server).resolve(NAME, LookupKind.A)).records == (LookupRecord("10.0.0.1"),)
    finally:
        first.stop()


async def test_a_name_that_cannot_be_a_name_is_a_failed_lookup(server: DnsServer) -> None:
    with pytest.raises(LookupFailed):
        await lookup_of(server).resolve("a" * 64 + ".example.org", LookupKind.A)


async def test_this_machines_own_names_are_found_without_dns(server: DnsServer) -> None:
    found = await lookup_of(server).resolve("localhost", LookupKind.MACHINE)
    assert LookupRecord("127.0.0.1") in found.records
    assert not server.asked


async def test_a_service_changes_and_an_outage_takes_nothing_away(server: DnsServer) -> None:
    server.ttl_s = 0
    server.hold(SERVICE, "SRV", "10 1 8080 a.example.org.")
    server.hold("a.example.org", "A", "10.0.0.1")
    server.hold("b.example.org", "AAAA", "fd00::2")
    clock = _Hasty()
    resolver = SeedResolver(parse_seeds(f"srv+{SERVICE}"), lookup_of(server), clock)
    await resolver.refresh()
    assert resolver.current() == (Endpoint("10.0.0.1:8080", 10, 1),)
    server.hold(SERVICE, "SRV", "10 1 8080 a.example.org.", "20 1 9090 b.example.org.")
    clock.ahead_s += 10
    await resolver.refresh()
    assert resolver.current() == (Endpoint("10.0.0.1:8080", 10, 1), Endpoint("[fd00::2]:9090", 20, 1))
    server.rcode = "SERVFAIL"
    clock.ahead_s += 10
    assert not await resolver.refresh()
    assert len(resolver.current()) == 2
    assert "none of the DNS servers could answer" in str(resolver.problems())


class _Hasty(SystemClock):
    """A clock that a test puts ahead, so that answers run out without waiting for them."""

    ahead_s = 0.0

    def monotonic_s(self) -> float:
        return super().monotonic_s() + self.ahead_s


async def test_many_concurrent_lookups_are_answered(server: DnsServer) -> None:
    for number in range(50):
        server.hold(f"n{number}.example.org", "A", f"10.0.0.{number}")
    lookup = lookup_of(server)
    found = await asyncio.gather(*(lookup.resolve(f"n{number}.example.org", LookupKind.A) for number in range(50)))
    assert [one.records[0].host for one in found] == [f"10.0.0.{number}" for number in range(50)]
