"""Which coordinator is asked next, and when a call is given up: decided without a network or a clock."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterable

import pytest

from cloudless.client.transport.failover import Failover, Failure, Limits, NoCoordinatorReachable
from cloudless.client.transport.fallback_probe import FallbackProbe
from cloudless.client.transport.rpc_catalog import PLAN_WORKLOAD
from cloudless.client.transport.sync_client import build_limits
from cloudless.errors import CommitUncertain, NoQuorum, NoSpace, NotFound, StoreTimeout, Unavailable

ADDRESSES = ("a:1", "b:2", "c:3")
REFUSED = Failure(Unavailable("refused"), retryable=True, answered=False, uncertain=False)
SILENT = Failure(StoreTimeout("silent"), retryable=True, answered=False, uncertain=True)
NO_QUORUM = Failure(NoQuorum("no quorum"), retryable=True, answered=True, uncertain=False)


def attempts(repeatable: bool = True, first: int = 0) -> Failover:
    return Failover(ADDRESSES, Limits(timeout_s=10.0, attempt_s=2.0, repeatable=repeatable), now_s=100.0, first=first)


def test_every_address_is_tried_without_delay_before_the_backoff_grows() -> None:
    failover, asked, pauses = attempts(first=1), [], []
    for _ in range(6):
        asked.append(failover.address)
        pauses.append(failover.next_retry_delay(REFUSED, 100.1))
    assert asked == ["b:2", "c:3", "a:1"] * 2
    assert pauses == [0, 0, 0.05, 0, 0, 0.1]


@pytest.mark.parametrize(
    ("failures", "next_timeout_s"),
    [([SILENT] * 3, 4), ([SILENT, REFUSED, REFUSED], 4), ([REFUSED] * 3, 2), ([SILENT, NO_QUORUM, NO_QUORUM], 2)],
)
def test_attempts_get_more_time_after_a_round_of_timeouts(failures: list[Failure], next_timeout_s: float) -> None:
    failover = attempts()
    for failure in failures:
        assert failover.attempt_timeout_s(100.0) == 2
        failover.next_retry_delay(failure, 100.0)
    assert failover.attempt_timeout_s(100.0) == next_timeout_s


@pytest.mark.parametrize(("size", "timeout_s", "attempt_s"), [(500, 60, 2), (50_000, 10, 5), (50_000, 60, 30)])
@pytest.mark.parametrize("attempts_time_out", [True])
def test_a_large_request_gets_half_of_the_timeout(size: int, timeout_s: float, attempt_s: float) -> None:
    request = PLAN_WORKLOAD.request(manifest="x" * size)
    assert build_limits(PLAN_WORKLOAD, timeout_s, request).attempt_s == attempt_s


def test_a_permanent_error_is_raised_immediately() -> None:
    refused = Failure(NotFound("no such node"), retryable=False, answered=True, uncertain=False)
    with pytest.raises(NotFound):
        attempts().next_retry_delay(refused, 100.0)


def test_retrying_unreachable_addresses_stops_early_and_lists_them() -> None:
    failover = attempts()
    failover.next_retry_delay(REFUSED, 100.1)
    failover.next_retry_delay(REFUSED, 100.2)
    with pytest.raises(Unavailable, match="no coordinator is reachable at a:1, b:2, c:3") as caught:
        failover.next_retry_delay(REFUSED, 101.6)
    assert "CLOUDLESS_COORDINATORS" in caught.value.hint


def test_a_host_that_is_gone_keeps_nobody_from_asking_the_next_one() -> None:
    """Its address answers nothing at all, so to find out takes longer than to be refused."""
    failover = attempts()
    failover.next_retry_delay(REFUSED, 102.0)
    assert failover.address == "b:2"
    failover.next_retry_delay(REFUSED, 104.0)
    assert failover.address == "c:3"
    with pytest.raises(Unavailable, match="no coordinator is reachable"):
        failover.next_retry_delay(REFUSED, 104.1)


def test_a_cluster_that_answers_is_asked_until_the_deadline() -> None:
    failover = attempts()
    failover.next_retry_delay(NO_QUORUM, 105.0)
    failover.next_retry_delay(REFUSED, 109.0)
    with pytest.raises(NoQuorum):
        failover.next_retry_delay(REFUSED, 110.0)


def test_an_unrepeatable_call_that_may_have_happened_is_not_repeated() -> None:
    with pytest.raises(CommitUncertain):
        attempts(repeatable=False).next_retry_delay(SILENT, 100.5)


def test_an_attempt_is_shorter_than_the_whole_and_never_longer_than_what_is_left() -> None:
    assert attempts().attempt_timeout_s(100.0) == 2.0
    assert attempts().attempt_timeout_s(109.5) == pytest.approx(0.5)
    assert attempts(repeatable=False).attempt_timeout_s(101.0) == pytest.approx(9.0)


class FakeProbe(FallbackProbe):
    """Finds `listening` immediately. If there are none, a firewall drops the probes, so they remain pending."""

    def __init__(self, *listening: str) -> None:
        super().__init__()
        self._listening = set(listening)

    def start(self, addresses: Iterable[str]) -> None:
        self.open_addresses |= self._listening & set(addresses)

    @property
    def is_pending(self) -> bool:
        return not self._listening


def with_common_ports(probe: FallbackProbe, hosts: str = "ab", first: int = 0) -> Failover:
    addresses = tuple(f"{host}:8080" for host in hosts)
    return Failover(addresses, Limits(timeout_s=10.0, attempt_s=2.0), now_s=100.0, first=first, probe=probe)


@pytest.mark.parametrize(
    ("failure", "listening", "expected"),
    [
        (REFUSED, ["b:7380"], ["a:8080", "b:7380", "a:8080", "b:8080", "b:7380"]),
        (REFUSED, [], ["a:8080", "b:8080", "a:8080", "b:8080"]),
        (NO_QUORUM, ["b:7380"], ["a:8080", "b:8080", "a:8080", "b:8080"]),
    ],
)
def test_the_uncommon_port_is_tried_only_if_it_is_open_and_no_coordinator_responds(
    failure: Failure, listening: list[str], expected: list[str]
) -> None:
    failover, asked = with_common_ports(FakeProbe(*listening)), []
    for _ in expected:
        asked.append(failover.address)
        failover.next_retry_delay(failure, 100.1)
    assert asked == expected


def test_old_addresses_that_hang_do_not_use_up_the_timeout() -> None:
    failover = with_common_ports(FakeProbe("e:7380"), hosts="abcde")
    assert failover.next_retry_delay(SILENT, 102.0) == 0
    assert failover.address == "e:7380"


def test_a_firewall_that_drops_the_uncommon_port_does_not_delay_the_error() -> None:
    failover = with_common_ports(FakeProbe())
    failover.next_retry_delay(REFUSED, 100.1)
    with pytest.raises(Unavailable, match=r"no coordinator is reachable at a:8080, b:8080: refused"):
        failover.next_retry_delay(REFUSED, 101.5)


def test_a_call_waits_for_the_first_probe_if_its_only_address_was_slow_to_fail() -> None:
    failover = with_common_ports(FakeProbe(), hosts="a")
    failover.next_retry_delay(REFUSED, 102.0)
    with pytest.raises(Unavailable, match="no coordinator is reachable"):
        failover.next_retry_delay(REFUSED, 103.0)


def test_the_error_does_not_mention_the_uncommon_port() -> None:
    failover = with_common_ports(FakeProbe("a:7380"), hosts="a")
    failover.next_retry_delay(REFUSED, 100.1)
    with pytest.raises(Unavailable, match=r"no coordinator is reachable at a:8080: refused"):
        failover.next_retry_delay(SILENT, 102.1)


def test_a_broken_stream_does_not_make_the_next_call_start_on_the_uncommon_port() -> None:
    assert with_common_ports(FakeProbe(), first=1).next_index == 0


def test_the_probe_finds_only_addresses_that_accept_connections() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        addresses = [f"127.0.0.1:{server.getsockname()[1]}" for server in (listening, closed)]
        probe = FallbackProbe()
        probe.start(addresses)
        while probe.is_pending:
            time.sleep(0.01)
    assert probe.open_addresses == {addresses[0]}


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (REFUSED, CommitUncertain),
        (REFUSED, Unavailable),
        (NO_QUORUM, CommitUncertain),
        (Failure(NoSpace("the store is full"), retryable=False, answered=True, uncertain=False), CommitUncertain),
        (Failure(NotFound("no such node"), retryable=False, answered=True, uncertain=False), NotFound),
    ],
)
def test_a_write_stays_uncertain_unless_a_coordinator_rejects_it_permanently(last, expected) -> None:
    failover = Failover(ADDRESSES, Limits(timeout_s=10.0, attempt_s=2.0, writes=True), now_s=100.0)
    failover.next_retry_delay(SILENT, 102.0)
    with pytest.raises(expected, match=last.error.message):
        failover.next_retry_delay(last, 110.0)


@pytest.mark.parametrize(
    ("host", "advice"), [("localhost", "dev up"), ("[::1]", "dev up"), ("192.0.2.1", "keeps its data")]
)
def test_the_hint_depends_on_where_the_cluster_runs(host, advice):
    assert advice in NoCoordinatorReachable((f"{host}:7380",), Unavailable("timeout")).hint


def test_busy_coordinators_get_a_second_attempt_although_the_last_one_is_off():
    attempts = Failover(("a:1", "b:1", "off:1"), Limits(timeout_s=10, attempt_s=2, writes=True), 0)
    for now_s, is_busy in ((2, True), (4, True), (6, False)):
        attempts.next_retry_delay(Failure(Unavailable("failed"), True, answered=False, uncertain=is_busy), now_s)
    assert (attempts.address, attempts.attempt_timeout_s(6)) == ("a:1", 4)
