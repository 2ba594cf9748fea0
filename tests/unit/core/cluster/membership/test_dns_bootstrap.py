"""Initial members that share a DNS name bootstrap exactly one cluster, regardless of timing."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest

from cloudless.adapters.etcd_process.initial_members import read_initial_members, write_initial_members
from cloudless.core.cluster.membership.bootstrap import (
    BootstrapAction,
    BootstrapDecision,
    BootstrapStanding,
    InitialMember,
)
from cloudless.core.cluster.membership.dns_bootstrap import DnsMember, decide_dns_bootstrap
from cloudless.errors import DataLost


def member(
    number: int, word: Iterable[str] = (), standing: BootstrapStanding = BootstrapStanding.FRESH, token: str = ""
) -> InitialMember:
    id = f"c{number}"
    return InitialMember(
        node_id=id, raft_address=f"a{number}:2", standing=standing, expects=tuple(word), token=token,
        instance_id=f"i-{id}",
    )  # fmt: skip


def others(*members: InitialMember, expected: int = 3) -> dict[str, DnsMember]:
    return {f"a{number}:1": DnsMember(one, expected) for number, one in enumerate(members)}


THREE = ("c1", "c2", "c3")


@pytest.mark.parametrize(
    ("answers", "word", "verdict", "reason"),
    [
        (
            others(member(2)),
            (),
            BootstrapAction.WAIT,
            "discovered 2 of the 3 coordinators that are required to bootstrap the cluster: c1, c2",
        ),
        (
            others(member(2), member(3), member(4)),
            (),
            BootstrapAction.WAIT,
            "4 initial members responded, but only 3 are expected",
        ),
        (
            others(member(2), member(3)),
            THREE,
            BootstrapAction.WAIT,
            "c2, c3 has not yet discovered all coordinators that are required to bootstrap the cluster",
        ),
        (others(member(2, THREE), member(3, THREE)), THREE, BootstrapAction.FOUND, ""),
        (others(member(2, THREE), member(3, THREE), member(4)), THREE, BootstrapAction.FOUND, ""),
        (others(member(2, THREE), member(4)), THREE, BootstrapAction.WAIT, "waiting for c3 to respond"),
        (
            others(member(2, THREE), member(3, ("c1", "c3", "c4"))),
            THREE,
            BootstrapAction.REFUSE,
            "the list of initial members on this node differs from the list on node c3",
        ),
        (
            others(member(2, THREE), member(3, THREE, BootstrapStanding.LOST)),
            THREE,
            BootstrapAction.WAIT,
            "c3 belongs to an existing cluster but has lost its data",
        ),
        (
            others(member(2), member(9, standing=BootstrapStanding.MEMBER)),
            (),
            BootstrapAction.JOIN,
            "already exists",
        ),
        (
            others(member(2), member(3), expected=5),
            (),
            BootstrapAction.REFUSE,
            "initial members, but a different number is configured",
        ),
        (others(member(1)), (), BootstrapAction.WAIT, "1 of the 3"),
    ],
)
def test_what_an_initial_member_does_with_the_answers(
    answers: dict[str, DnsMember], word: tuple[str, ...], verdict: BootstrapAction, reason: str
) -> None:
    said, decision = decide_dns_bootstrap(member(1), 3, word, answers)
    assert decision.verdict is verdict
    assert reason in decision.reason
    assert said in ((), THREE)


def test_who_founds_nothing_is_not_counted() -> None:
    joiner = {"j:1": DnsMember(member(7), 0)}
    said, decision = decide_dns_bootstrap(member(1), 3, (), others(member(2), member(3)) | joiner)
    assert said == THREE
    assert decision.verdict is BootstrapAction.WAIT


def test_one_node_at_two_addresses_counts_once_and_two_nodes_with_one_id_are_refused() -> None:
    said, decision = decide_dns_bootstrap(member(1), 3, (), others(member(2), member(2)))
    assert (said, decision.reason) == (
        (),
        "discovered 2 of the 3 coordinators that are required to bootstrap the cluster: c1, c2",
    )
    twin = InitialMember(node_id="c2", raft_address="z:2", standing=BootstrapStanding.FRESH, instance_id="other")
    _, decision = decide_dns_bootstrap(member(1), 3, (), others(member(2), twin))
    assert decision.verdict is BootstrapAction.REFUSE
    assert "have the same node ID c2" in decision.reason


@dataclass
class Node:
    """One founder that looks again and again; `view` is what DNS shows it for a while."""

    number: int
    word: tuple[str, ...] = ()
    token: str = ""
    cluster: tuple[str, ...] = ()
    refused: bool = False
    view: list[int] = field(default_factory=list)
    looking: dict[str, DnsMember] | None = None
    asked: list[int] = field(default_factory=list)

    def answer(self) -> InitialMember:
        return member(
            self.number, self.word, BootstrapStanding.FORMING if self.cluster else BootstrapStanding.FRESH, self.token
        )


class World:
    """Initial members whose queries interleave, so a response may be stale by the time a member acts on it.

    `forget_chance`: how often a node that looks again, or is started again, has lost its word.
    """

    def __init__(self, seed: int, forget_chance: float = 0.0) -> None:
        self.draw = Random(seed)
        self.forget_chance = forget_chance
        self.nodes = {number: Node(number) for number in range(1, self.draw.choice([3, 4, 5]) + 1)}

    def run(self, steps: int) -> set[tuple[str, ...]]:
        """Return the clusters that were founded."""
        for _ in range(steps):
            self._step(self.draw.choice(list(self.nodes.values())))
        return {node.cluster for node in self.nodes.values() if node.cluster}

    def _step(self, node: Node) -> None:
        if node.cluster:
            return
        if node.refused or self.draw.random() < 0.01:  # started again
            node.refused = False
            node.looking = None
            self._may_forget(node)
        if node.looking is None:
            self._may_forget(node)
            if not node.view or self.draw.random() < 0.1:
                others = [number for number in self.nodes if number != node.number]
                node.view = self.draw.sample(others, 2)
            node.looking = {}
            node.asked = [n for n in node.view if self.draw.random() < 0.9]
        elif node.asked:
            other = self.nodes[node.asked.pop()]
            node.looking[f"a{other.number}:1"] = DnsMember(other.answer(), 3)
        else:
            node.word, decision = decide_dns_bootstrap(node.answer(), 3, node.word, node.looking)
            node.looking = None
            self._follow(node, decision)

    def _may_forget(self, node: Node) -> None:
        if self.draw.random() < self.forget_chance:
            node.word = ()

    def _follow(self, node: Node, decision: BootstrapDecision) -> None:
        if decision.verdict is BootstrapAction.FOUND:
            node.cluster = tuple(name for name, _ in decision.initial_cluster)
            node.token = decision.token
        node.refused = decision.verdict is BootstrapAction.REFUSE


@pytest.mark.extended
def test_however_dns_lies_no_two_clusters_are_founded_that_share_a_node() -> None:
    """With at most five nodes, any two sets of three share one."""
    founded = [World(seed).run(600) for seed in range(500)]
    assert max(map(len, founded)) == 1
    assert sum(map(len, founded)) > 50


@pytest.mark.extended
def test_founders_that_forget_their_word_would_found_two_clusters() -> None:
    """The test above can fail."""
    assert max(len(World(seed, forget_chance=0.2).run(600)) for seed in range(500)) == 2


def test_the_word_outlives_the_process_and_damage_to_it_is_said(tmp_path: Path) -> None:
    path = tmp_path / "initial members.json"
    assert read_initial_members(path) == ()
    write_initial_members(path, THREE)
    assert read_initial_members(path) == THREE
    path.write_text("{")
    with pytest.raises(DataLost, match="cannot parse"):
        read_initial_members(path)
