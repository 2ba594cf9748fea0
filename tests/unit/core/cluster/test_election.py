"""Election decisions, and the guarantee that the initial members never bootstrap two clusters."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cloudless.core.cluster.election import (
    LEASE_SAFETY_FRACTION,
    ElectionRole,
    ElectionStep,
    ElectionView,
    HeldLease,
    Suspicion,
    decide,
    decide_suspicion,
    role_of,
)
from cloudless.core.cluster.membership.bootstrap import (
    BootstrapAction,
    BootstrapStanding,
    InitialMember,
    decide_bootstrap,
    find_bootstrap_blocker,
)
from cloudless.core.model import LeaderRecord
from cloudless.core.state.cluster_view import Candidate

NOW_S = 1_000.0
LEASE = HeldLease(id=7, ttl_s=6.0, renewed_s=NOW_S - 1)
UNSURE = replace(LEASE, renewed_s=NOW_S - 4)
OVER = replace(LEASE, renewed_s=NOW_S - 6)
OWN = Candidate("own", LeaderRecord(coordinator_id="c1"), term=20)
EARLIER = Candidate("other", LeaderRecord(coordinator_id="c2"), term=10)
LATER = Candidate("late", LeaderRecord(coordinator_id="c3"), term=30)


def seen(**changes: object) -> ElectionView:
    follower = ElectionView(
        now_s=NOW_S, lease=LEASE, own_key="own", queue=(), revision=50, campaigned_revision=0, leading_term=0
    )
    return replace(follower, **changes)  # type: ignore[arg-type]


FOLLOWER = {
    "no lease": (seen(lease=None, own_key=""), ElectionStep.GRANT_LEASE),
    "no lease, others stand": (seen(lease=None, own_key="", queue=(EARLIER,)), ElectionStep.GRANT_LEASE),
    "the lease ran out": (seen(lease=OVER, queue=(OWN,)), ElectionStep.DROP_LEASE),
    "not in the queue": (seen(queue=(EARLIER,)), ElectionStep.CAMPAIGN),
    "campaigned, not seen yet": (seen(campaigned_revision=51), ElectionStep.WAIT),
    "campaigned, seen, and gone again": (seen(campaigned_revision=50), ElectionStep.CAMPAIGN),
    "second in the queue": (seen(queue=(EARLIER, OWN)), ElectionStep.WAIT),
    "first in the queue": (seen(queue=(OWN, LATER)), ElectionStep.START_LEADING),
    "first, but unsure of the lease": (seen(queue=(OWN,), lease=UNSURE), ElectionStep.WAIT),
    "stopping": (seen(queue=(OWN,), stopping=True), ElectionStep.RESIGN),
    "stopping without a lease": (seen(lease=None, own_key="", stopping=True), ElectionStep.RESIGN),
}
LEADER = {
    "all is well": (seen(leading_term=20, queue=(OWN, LATER)), ElectionStep.WAIT),
    "the lease is lost": (seen(leading_term=20, queue=(OWN,), lease=None, own_key=""), ElectionStep.STOP_LEADING),
    "the lease is unsure": (seen(leading_term=20, queue=(OWN,), lease=UNSURE), ElectionStep.STOP_LEADING),
    "the lease ran out": (seen(leading_term=20, queue=(OWN,), lease=OVER), ElectionStep.STOP_LEADING),
    "the key is gone": (seen(leading_term=20, queue=(LATER,)), ElectionStep.STOP_LEADING),
    "the key is of a newer term": (seen(leading_term=19, queue=(OWN,)), ElectionStep.STOP_LEADING),
    "stopping": (seen(leading_term=20, queue=(OWN,), stopping=True), ElectionStep.STOP_LEADING),
}


@pytest.mark.parametrize(("observation", "step"), FOLLOWER.values(), ids=FOLLOWER)
def test_next_step_out_of_office(observation: ElectionView, step: ElectionStep) -> None:
    decision = decide(observation)
    assert decision.step is step
    assert (decision.term == OWN.term) is (step is ElectionStep.START_LEADING)


@pytest.mark.parametrize(("observation", "step"), LEADER.values(), ids=LEADER)
def test_next_step_in_office(observation: ElectionView, step: ElectionStep) -> None:
    assert decide(observation).step is step


def test_a_leader_waits_until_the_lease_safety_deadline_and_then_stops_leading() -> None:
    until_s = decide(seen(leading_term=20, queue=(OWN,))).until_s
    assert until_s == LEASE.renewed_s + LEASE.ttl_s * LEASE_SAFETY_FRACTION
    assert decide(seen(now_s=until_s, leading_term=20, queue=(OWN,))).step is ElectionStep.STOP_LEADING
    assert until_s < LEASE.renewed_s + LEASE.ttl_s


@given(
    st.sampled_from([None, LEASE, UNSURE, OVER]),
    st.permutations([OWN, EARLIER, LATER]),
    st.integers(0, 3),
    st.sampled_from([0, 19, 20, 21]),
    st.booleans(),
    st.sampled_from([0, 50, 51]),
)
def test_leading_requires_a_safely_valid_lease_and_the_key_of_the_same_term(
    lease: HeldLease | None, order: list[Candidate], count: int, term: int, stopping: bool, campaigned: int
) -> None:
    queue = tuple(sorted(order[:count], key=lambda candidate: candidate.term))
    observation = seen(
        lease=lease, queue=queue, leading_term=term, stopping=stopping, campaigned_revision=campaigned,
        own_key="own" if lease else "",
    )  # fmt: skip
    decision = decide(observation)
    entitled = lease is LEASE and OWN in queue and not stopping
    if decision.step is ElectionStep.START_LEADING:
        assert entitled
        assert queue[0] is OWN
        assert not term
    if term and decision.step is not ElectionStep.STOP_LEADING:
        assert entitled
        assert term == OWN.term
    assert decision.step is not ElectionStep.WAIT or decision.until_s < float("inf")


@pytest.mark.parametrize(
    ("observation", "role"),
    [
        (seen(), ElectionRole.FOLLOWER),
        (seen(queue=(EARLIER, OWN)), ElectionRole.CANDIDATE),
        (seen(queue=(OWN,), leading_term=20), ElectionRole.LEADER),
        (seen(queue=(OWN,), leading_term=20, stopping=True), ElectionRole.RESIGNING),
    ],
)
def test_role_reflects_the_election_state(observation: ElectionView, role: ElectionRole) -> None:
    assert role_of(observation) is role


# --- suspicion ---

NOBODY: frozenset[str] = frozenset()
VOTERS = frozenset({"c1", "c2", "c3"})
SUSPECT, WITHDRAW, DEPOSE = Suspicion(suspect=True), Suspicion(withdraw=True), Suspicion(depose=True)


@pytest.mark.parametrize(
    ("link_lost", "suspicions", "voters", "expected"),
    [
        (False, NOBODY, VOTERS, Suspicion()),
        (True, NOBODY, VOTERS, SUSPECT),
        (True, {"c1"}, VOTERS, Suspicion()),
        (False, {"c1"}, VOTERS, WITHDRAW),
        (False, {"c1", "c3"}, VOTERS, WITHDRAW),
        (False, {"c3"}, VOTERS, Suspicion()),
        (True, {"c3"}, VOTERS, SUSPECT),
        (True, {"c1", "c3"}, VOTERS, DEPOSE),
        (True, {"c1", "stranger"}, VOTERS, Suspicion()),
        (True, {"c1"}, frozenset({"c1", "c2"}), WITHDRAW),
        (True, {"c1", "c3"}, NOBODY, WITHDRAW),
        (False, {"c3", "c4", "c5"}, VOTERS | {"c4", "c5"}, DEPOSE),
        (True, {"c1", "c3"}, VOTERS | {"c4", "c5"}, Suspicion()),
    ],
)
def test_when_the_leader_is_suspected_or_deposed(
    link_lost: bool, suspicions: set[str], voters: frozenset[str], expected: Suspicion
) -> None:
    doubt = decide_suspicion(
        own_id="c1",
        leader=EARLIER,
        link_lost=link_lost,
        linked=voters,
        suspicions=frozenset(suspicions),
        voters=voters,
    )
    assert doubt == expected


def test_a_coordinator_without_links_to_a_majority_suspects_no_leader_and_withdraws_its_suspicion() -> None:
    alone = {"own_id": "c1", "leader": EARLIER, "link_lost": True, "linked": frozenset[str](), "voters": VOTERS}
    assert decide_suspicion(**alone, suspicions=frozenset()) == Suspicion()  # type: ignore[arg-type]
    assert decide_suspicion(**alone, suspicions=frozenset({"c1"})) == Suspicion(withdraw=True)  # type: ignore[arg-type]


def test_a_coordinator_suspects_neither_itself_nor_a_missing_leader() -> None:
    for leader in (None, OWN):
        assert (
            decide_suspicion(
                own_id="c1", leader=leader, link_lost=True, linked=VOTERS, suspicions=VOTERS, voters=VOTERS
            )
            == Suspicion()
        )


# --- bootstrap ---

ADDRESSES = ("a1:1", "a2:1", "a3:1")


def member(number: int, standing: BootstrapStanding = BootstrapStanding.FRESH, **changes: object) -> InitialMember:
    made = InitialMember(node_id=f"c{number}", raft_address=f"a{number}:2", standing=standing, expects=ADDRESSES)
    return replace(made, **changes)  # type: ignore[arg-type]


def answers(*founders: InitialMember) -> dict[str, InitialMember]:
    return dict(zip(ADDRESSES, founders, strict=False))


TOKEN = decide_bootstrap(member(1), ADDRESSES, answers(member(1), member(2), member(3))).token


@pytest.mark.parametrize(
    ("told", "verdict"),
    [
        (answers(member(1), member(2), member(3)), BootstrapAction.FOUND),
        (
            answers(member(1), member(2, BootstrapStanding.FORMING, token=TOKEN), member(3)),
            BootstrapAction.FOUND,
        ),
        (answers(member(1), member(2)), BootstrapAction.WAIT),
        ({}, BootstrapAction.WAIT),
        (answers(member(1), member(2, BootstrapStanding.MEMBER)), BootstrapAction.JOIN),
        (
            answers(
                member(1),
                member(2, BootstrapStanding.LOST),
                member(3, BootstrapStanding.MEMBER),
            ),
            BootstrapAction.JOIN,
        ),
        (answers(member(1), member(2, BootstrapStanding.LOST), member(3)), BootstrapAction.WAIT),
        (answers(member(1, BootstrapStanding.LOST), member(2), member(3)), BootstrapAction.WAIT),
        (answers(member(1), member(2, expects=ADDRESSES[:2]), member(3)), BootstrapAction.REFUSE),
        (answers(member(1), member(2, expects=()), member(3)), BootstrapAction.REFUSE),
        (
            answers(member(1), member(2, BootstrapStanding.FORMING, token="other"), member(3)),
            BootstrapAction.REFUSE,
        ),
        (answers(member(4), member(2), member(3)), BootstrapAction.REFUSE),
        (answers(member(1), member(2), member(2)), BootstrapAction.REFUSE),
    ],
)
def test_bootstrap_action_of_a_fresh_node(told: dict[str, InitialMember], verdict: BootstrapAction) -> None:
    decision = decide_bootstrap(member(1), ADDRESSES, told)
    assert decision.verdict is verdict
    assert bool(decision.initial_cluster) is (verdict is BootstrapAction.FOUND) is bool(decision.token)
    assert decision.reason or verdict is BootstrapAction.FOUND


def test_initial_members_bootstrap_the_same_cluster_with_addresses_in_any_order() -> None:
    told = answers(member(1), member(2), member(3))
    found = {
        (decision.initial_cluster, decision.token)
        for own in told.values()
        for order in itertools.permutations(ADDRESSES)
        for decision in [decide_bootstrap(own, order, {address: told[address] for address in order})]
    }
    assert len(found) == 1


@pytest.mark.parametrize(
    ("told", "silent", "own", "remembered", "reason"),
    [
        ({}, [], [], [], ""),
        ({"a2:1": BootstrapStanding.FRESH, "a3:1": BootstrapStanding.FRESH}, [], ["lb:1"], [], ""),
        ({"a2:1": BootstrapStanding.FRESH}, ["a3:1"], [], [], "waiting for a3:1 to confirm that no cluster exists yet"),
        ({"a2:1": BootstrapStanding.LOST}, [], [], [], "lost its data"),
        ({"a2:1": BootstrapStanding.FORMING}, [], [], [], "is already forming a cluster"),
        ({"a2:1": BootstrapStanding.FRESH}, [], [], ["a2:1"], "previously belonged to a cluster"),
        ({}, [], ["lb:1"], [], "lb:1 points only to this node"),
    ],
)
def test_a_node_bootstraps_alone_only_if_all_peers_confirm_that_no_cluster_exists(
    told: dict[str, BootstrapStanding], silent: list[str], own: list[str], remembered: list[str], reason: str
) -> None:
    hindrance = find_bootstrap_blocker(told, silent, own, remembered)
    assert reason in hindrance
    assert bool(reason) is bool(hindrance)


def test_initial_members_are_distinguished_by_instance_not_by_address() -> None:
    own = member(1, instance_id="i1")
    told = answers(own, member(1, instance_id="i1"), member(3, instance_id="i3"))
    assert decide_bootstrap(own, ADDRESSES, told).reason == "the addresses a1:1 and a2:1 both point to this node"
    told = answers(own, member(2, instance_id="i2"), member(2, instance_id="i3", raft_address="x:1"))
    assert decide_bootstrap(own, ADDRESSES, told).reason == "the nodes at a2:1 and a3:1 have the same node ID c2"
    told = answers(member(1, instance_id="i9"), member(2, instance_id="i2"), member(3, instance_id="i3"))
    assert decide_bootstrap(own, ADDRESSES, told).reason == "the node at a1:1 has the same ID as this node (c1)"


ANSWER = st.builds(
    member,
    st.integers(1, 4),
    st.sampled_from(BootstrapStanding),
    expects=st.sampled_from([ADDRESSES, tuple(reversed(ADDRESSES)), ADDRESSES[:2], ()]),
    token=st.sampled_from(["", TOKEN, "other"]),
)


@given(st.dictionaries(st.sampled_from(ADDRESSES), ANSWER), st.integers(1, 3))
def test_two_clusters_can_never_be_bootstrapped(told: dict[str, InitialMember], number: int) -> None:
    decision = decide_bootstrap(member(number), ADDRESSES, told)
    if decision.verdict is not BootstrapAction.FOUND:
        return
    assert set(told) == set(ADDRESSES)
    assert all(set(answer.expects) == set(ADDRESSES) for answer in told.values())
    assert all(answer.standing in (BootstrapStanding.FRESH, BootstrapStanding.FORMING) for answer in told.values())
    assert {answer.node_id for answer in told.values()} == {name for name, _ in decision.initial_cluster}
    assert len(decision.initial_cluster) == len(ADDRESSES)
    for other in told.values():
        same = decide_bootstrap(other, ADDRESSES, told)
        assert (same.verdict, same.initial_cluster, same.token) == (
            BootstrapAction.FOUND, decision.initial_cluster, decision.token,
        )  # fmt: skip
