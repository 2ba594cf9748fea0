"""Which addresses change when the common ports are freed, and in which order the coordinators move."""

from dataclasses import replace
from itertools import product
from types import SimpleNamespace

import pytest

from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.cluster.membership.port_move import find_wait_reason, list_blockers
from cloudless.core.cluster.seeds.common_ports import is_obsolete, list_fallback_addresses, move_listeners
from cloudless.core.model import CoordinatorRecord, NodeInfo

NAMES = ("a", "b", "c")


def member(name, peer_port=3000, **changes):
    healthy = MemberView(1, name, (f"https://{name}:{peer_port}",), False, True, linked=True, registered=True)
    return replace(healthy, **changes)


def record(name, is_moved=False):
    return CoordinatorRecord(id=name, api_address=f"{name}:{7380 if is_moved else 8080}")


def test_only_common_ports_move():
    addresses = {"bind_address": "[::]:8080", "advertise_address": "h:8080", "http_address": "0.0.0.0:9443"}
    assert move_listeners(addresses) == {"bind_address": "[::]:7380", "advertise_address": "h:7380"}


def test_a_listener_behind_port_forwarding_does_not_move():
    assert move_listeners({"raft_bind_address": "0.0.0.0:3000", "raft_address": "h:3010"}) == {}


def test_an_address_with_the_common_api_port_has_one_fallback():
    addresses = ("a:8080", "b:8080", "b:7380", "c:3000", "[fd00::1]:8080")
    assert list_fallback_addresses(addresses) == ("a:7380", "[fd00::1]:7380")


@pytest.mark.parametrize(
    ("current", "expected"), [(["a:7380", "b:7380"], True), (["a:7380", "b:8080"], False), ([], False)]
)
def test_a_seed_is_obsolete_once_all_coordinators_have_moved(current, expected):
    assert is_obsolete("lb:8080", current) is expected


@pytest.mark.parametrize("has_moved", list(product((False, True), repeat=3)))
def test_only_the_first_coordinator_that_has_not_moved_may_restart(has_moved):
    members = [member(name, 7383 if moved else 3000) for name, moved in zip(NAMES, has_moved, strict=True)]
    records = {name: record(name, moved) for name, moved in zip(NAMES, has_moved, strict=True)}
    remaining = [name for name, moved in zip(NAMES, has_moved, strict=True) if not moved]
    assert [name for name in remaining if not find_wait_reason(name, members, records)] == remaining[:1]


def test_the_next_coordinator_waits_until_the_member_list_has_the_new_peer_port():
    records = {"a": record("a", is_moved=True), "b": record("b")}
    assert find_wait_reason("b", [member("a"), member("b")], records) == "coordinator a moves first"


@pytest.mark.parametrize("fault", [{"linked": False}, {"health_problem": "no quorum"}, {"name": "unregistered"}])
def test_no_coordinator_restarts_while_a_voter_is_unhealthy(fault):
    members = [member("a"), member("b"), replace(member("c"), **fault)]
    assert find_wait_reason("a", members, {name: record(name) for name in NAMES}).endswith("is not healthy")


def test_a_learner_does_not_delay_the_voters():
    assert not find_wait_reason("b", [member("a", learner=True, linked=False), member("b")], {"b": record("b")})


def test_no_coordinator_restarts_without_a_member_list():
    assert find_wait_reason("a", [], {"a": record("a")})


def test_hosts_that_cannot_take_part_in_the_test_block_the_move():
    def node(reachable=True):
        return SimpleNamespace(info=NodeInfo(id="n"), reachable=reachable)

    nodes = {"good": node(), "off": node(reachable=False)}
    blockers = list_blockers(SimpleNamespace(nodes=nodes, workloads={}), [member("a"), member("b", linked=False)])
    assert [blocker.partition(";")[0] for blocker in blockers] == [
        "coordinator b is not healthy",
        "node off is offline",
    ]
