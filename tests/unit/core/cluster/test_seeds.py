"""Seed parsing, endpoint ordering, the coordinator address cache, and the classification of responses."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from cloudless.core.cluster.seeds.address_cache import (
    AGE_MAX_MS,
    CONFIRM_EVERY_MS,
    KNOWN_MAX,
    KnownCoordinator,
    prune_cache,
    update_cache,
)
from cloudless.core.cluster.seeds.addresses import join_address, reachable_at, split_address
from cloudless.core.cluster.seeds.endpoint_order import Endpoint, merge_endpoints, order_endpoints
from cloudless.core.cluster.seeds.seed_responses import Responder, classify_responses
from cloudless.core.cluster.seeds.seeds import (
    SEEDS_MAX,
    InvalidSeed,
    Seed,
    SeedKind,
    parse_dns_servers,
    parse_seed,
    parse_seeds,
)

ADDRESS, NAME, DNS, SRV = SeedKind.ADDRESS, SeedKind.NAME, SeedKind.DNS, SeedKind.SRV


@pytest.mark.parametrize(
    ("bound", "advertised", "reachable"),
    [
        ("0.0.0.0:8081", "10.0.0.1:8080", "10.0.0.1:8081"),
        ("[::]:8081", "[fd00::5]:8080", "[fd00::5]:8081"),
        (":8081", "c1.example:8080", "c1.example:8081"),
        ("127.0.0.1:8081", "10.0.0.1:8080", "127.0.0.1:8081"),
        ("10.0.0.2:8081", "10.0.0.1:8080", "10.0.0.2:8081"),
    ],
)
def test_what_listens_everywhere_is_reached_where_the_api_is(bound: str, advertised: str, reachable: str) -> None:
    assert reachable_at(bound, advertised) == reachable


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("10.0.0.5:8080", "10.0.0.5", 8080),
        ("[fd00::5]:8080", "fd00::5", 8080),
        ("[FD00:0:0:0:0:0:0:5]:1", "fd00::5", 1),
        ("[fe80::1%eth0]:8080", "fe80::1%eth0", 8080),
        (":8080", "", 8080),
        ("[::]:0", "::", 0),
        ("node-1.example.org:80", "node-1.example.org", 80),
        ("my_host:80", "my_host", 80),
    ],
)
def test_an_address_is_split_into_host_and_port(text: str, host: str, port: int) -> None:
    assert split_address(text) == (host, port)
    assert split_address(join_address(host, port)) == (host, port)


@pytest.mark.parametrize(
    "text",
    ["", "host", "host:", "host:x", "host:65536", "host:-1", "fd00::5:8080", "::1", "[10.0.0.5]:80", "[fd00::5]",
     "fd00::5]:80", "a b:80", "http://a:80", "256.0.0.1:80", "1.2.3:80", "-a:80", "a..b:80", "host:\u0668"],
)  # fmt: skip
def test_what_is_no_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="must"):
        split_address(text)


def test_the_error_for_an_ipv6_address_without_brackets_suggests_them() -> None:
    with pytest.raises(InvalidSeed, match=r"IPv6 address in brackets, such as \[fd00::5\]:8080"):
        parse_seed("fd00::5:8080")
    with pytest.raises(InvalidSeed, match="must be host:port"):
        parse_seed("10.0.0.5:abc")


@pytest.mark.parametrize(
    ("text", "seed"),
    [
        ("10.0.0.5", Seed("10.0.0.5", 8080, ADDRESS)),
        ("10.0.0.5:9", Seed("10.0.0.5", 9, ADDRESS)),
        ("[fd00::5]", Seed("fd00::5", 8080, ADDRESS)),
        ("[fd00::5]:9", Seed("fd00::5", 9, ADDRESS)),
        ("node-1", Seed("node-1", 8080, NAME)),
        ("node-1:9", Seed("node-1", 9, NAME)),
        ("dns+cloudless.example.org", Seed("cloudless.example.org", 8080, DNS)),
        ("DNS+Cloudless.example.org.:9", Seed("cloudless.example.org.", 9, DNS)),
        ("srv+_cloudless._tcp.example.org", Seed("_cloudless._tcp.example.org", 0, SRV)),
    ],
)
def test_a_seed_is_what_it_says(text: str, seed: Seed) -> None:
    assert parse_seed(text) == seed
    assert parse_seed(str(seed)) == seed


@pytest.mark.parametrize(
    ("text", "cure"),
    [
        ("srv+cloudless.example.org", "such as `srv+_cloudless._tcp.example.org`"),
        ("srv+_cloudless._tcp", "such as `srv+_cloudless._tcp.example.org`"),
        ("srv+_cloudless._tcp.example.org:8080", "must not combine the `srv+` prefix with a port"),
        ("srv+_cloudless._tcp.a b", "a valid domain, such as example.org, after"),
        ("dns+10.0.0.5:8080", "write an IP address without the prefix: 10.0.0.5:8080"),
        ("consul+cloudless:8080", "consul+ is not supported"),
        ("10.0.0.5:0", "a port from 1 to 65535"),
        (":8080", "must have a host before the port"),
        ("dns+", "must have a host before the port"),
        ("host:port", "must be host:port"),
    ],
)
def test_an_invalid_seed_is_rejected_with_a_hint(text: str, cure: str) -> None:
    with pytest.raises(InvalidSeed) as caught:
        parse_seed(text)
    assert cure in str(caught.value)


def test_a_list_names_the_faulty_entry_and_keeps_each_seed_once() -> None:
    with pytest.raises(InvalidSeed, match=r"^entry 2 \(srv\+x\) must"):
        parse_seeds("a:1, srv+x")
    assert [str(seed) for seed in parse_seeds("b, a:1,,b:8080")] == ["b:8080", "a:1"]
    with pytest.raises(InvalidSeed, match="at most"):
        parse_seeds(",".join(f"h{n}" for n in range(SEEDS_MAX + 1)))


def test_dns_servers_are_addresses_with_port_53_unless_said() -> None:
    assert parse_dns_servers("10.0.0.2, [fd00::2]:5353") == (("10.0.0.2", 53), ("fd00::2", 5353))
    for wrong in ("dns.example.org", "", "10.0.0.2,", "10.0.0.2:0"):
        with pytest.raises(InvalidSeed):
            parse_dns_servers(wrong)


# --- in which order ---


def test_endpoints_are_tried_by_priority_and_among_equals_by_weight() -> None:
    random = Random(7)
    heavy, light, zero, last = (
        Endpoint("heavy", 1, 90), Endpoint("light", 1, 10), Endpoint("zero", 1, 0), Endpoint("last", 2, 65535),
    )  # fmt: skip
    firsts: Counter[str] = Counter()
    for _ in range(2000):
        order = order_endpoints([last, zero, light, heavy], random.random)
        assert order[-1] == last
        firsts[order[0].address] += 1
    assert 1700 < firsts["heavy"] < 1880
    assert 120 < firsts["light"] < 300
    assert firsts["zero"] < 10


def test_equal_endpoints_come_first_equally_often() -> None:
    random, four = Random(7), [Endpoint(name) for name in "abcd"]
    firsts = Counter(order_endpoints(four, random.random)[0].address for _ in range(4000))
    assert all(900 < firsts[name] < 1100 for name in "abcd")


def test_learned_addresses_count_among_the_best_of_the_seeds() -> None:
    seeds = [Endpoint("a", 20, 5), Endpoint("b", 10, 5), Endpoint("a", 30)]
    assert merge_endpoints(seeds, ["c", "b"]) == [Endpoint("a", 20, 5), Endpoint("b", 10, 5), Endpoint("c", 10)]
    assert merge_endpoints([], ["c"]) == [Endpoint("c")]


# --- what is learned ---

NOW = 1_700_000_000_000
ONE, TWO = KnownCoordinator("c1", "a:1", NOW), KnownCoordinator("c2", "b:1", NOW)


def test_the_cache_keeps_a_coordinator_that_is_down_and_drops_an_unlisted_coordinator() -> None:
    assert update_cache((ONE, TWO), {"c1": "a:1", "c2": ""}, NOW) == (ONE, TWO)
    assert update_cache((ONE, TWO), {"c1": "a:1"}, NOW) == (ONE,)
    assert update_cache((ONE,), {"c1": "a:1", "c3": ""}, NOW) == (ONE,)


def test_an_address_that_moved_replaces_the_old_one() -> None:
    assert update_cache((ONE, TWO), {"c1": "z:1", "c2": "b:1"}, NOW + 5) == (
        KnownCoordinator("c1", "z:1", NOW + 5),
        TWO,
    )


def test_an_empty_list_does_not_change_the_cache() -> None:
    assert update_cache((TWO, ONE), {}, NOW) == (ONE, TWO)


def test_an_unchanged_cache_entry_is_confirmed_only_periodically() -> None:
    assert update_cache((ONE,), {"c1": "a:1"}, NOW + CONFIRM_EVERY_MS - 1) == (ONE,)
    assert update_cache((ONE,), {"c1": ""}, NOW + CONFIRM_EVERY_MS) == (
        KnownCoordinator("c1", "a:1", NOW + CONFIRM_EVERY_MS),
    )
    assert update_cache((ONE,), {"c1": "a:1"}, NOW - 1) == (KnownCoordinator("c1", "a:1", NOW - 1),), (
        "the clock was set back"
    )


def test_the_cache_is_bounded_in_age_and_size() -> None:
    assert prune_cache((ONE, TWO), NOW + AGE_MAX_MS) == (ONE, TWO)
    assert prune_cache((ONE, KnownCoordinator("c2", "b:1", NOW + 1)), NOW + AGE_MAX_MS + 1) == (
        KnownCoordinator("c2", "b:1", NOW + 1),
    )
    many = tuple(KnownCoordinator(f"c{n:03}", f"h{n}:1", NOW + n) for n in range(KNOWN_MAX + 5))
    assert prune_cache(many, NOW) == many[5:]


# --- who answers ---


def test_a_process_recognizes_itself_behind_another_name_by_its_instance_id() -> None:
    found = classify_responses(
        "i1", "", {"lb:1": Responder("c1", "i1"), "b:1": Responder("c1", "i2"), "c:1": Responder("c3")}
    )
    assert (found.own, found.usable, found.refusal) == (("lb:1",), ("b:1", "c:1"), "")


def test_a_new_member_rejects_addresses_of_two_clusters() -> None:
    voices = {"a:1": Responder("c1", "i1", "x"), "b:1": Responder("c2", "i2", "y"), "c:1": Responder("c3", "i3")}
    found = classify_responses("i9", "", voices)
    assert found.refusal == "the configured addresses belong to different clusters: x at a:1; y at b:1"
    assert not found.usable


def test_an_existing_member_uses_only_the_addresses_of_its_own_cluster() -> None:
    voices = {"a:1": Responder("c1", "i1", "x"), "b:1": Responder("c2", "i2", "y"), "c:1": Responder("c3", "i3")}
    found = classify_responses("i9", "x", voices)
    assert (found.usable, dict(found.foreign), found.refusal) == (("a:1", "c:1"), {"y": ("b:1",)}, "")


def test_a_member_that_finds_only_another_cluster_is_refused() -> None:
    found = classify_responses("i9", "z", {"a:1": Responder("c1", "i1", "x"), "c:1": Responder("c3", "i3")})
    assert (
        found.refusal
        == "this node belongs to cluster z, but the configured addresses belong to another cluster: x at a:1"
    )
