"""A bounded number of seeds, those that once found something, and that a seed is a run: the same one every time."""

from __future__ import annotations

import functools
import os
import subprocess
import sys
from dataclasses import replace

import pytest

from tests.harness.sim.checkers import checkers_for
from tests.harness.sim.options import FULL, SMALL, Membership, build_options, draw_options, draw_schedules
from tests.harness.sim.report import explain
from tests.harness.sim.run import run_seed
from tests.simulation.known_fields import KnownFields

SEEDS = range(1, 26)

KEPT = (38, 164, 168, 396, 4630, 5163, 7231, 7418, 9607)
"""Seeds under which the product was once wrong: 38 a write that outlived its deadline; 164 a deletion
that etcd forgets when it compacts at exactly that revision; 168 and 396 a term that went back between two leaders;
4630 a rollback of BLUE_GREEN with more tasks than two a slot; 5163 a certificate of a CA long replaced, from a
coordinator cut off; 7231 a task placed for the company of one that the same plan stops; 7418 the late copy of a request
that had found nothing to do, done after another's write; 9607 a rollout's first note, sent again, that outlived its
workload and stopped the next one of the name. A change of the engine makes other runs of them: the bugs themselves are
planted again in `mutations`."""

KEPT_OF_MEMBERS = (3, 108, 180, 188, 191, 229)
"""Of these 180 and 229 found the product wrong: a dead voter that kept its own replacement out."""

KEPT_OF_CERTIFICATES = (1, 3, 8)
"""Of these 3 found the product wrong: CAs replaced before the first ones were on record, and none signed for ever."""

KEPT_OF_ROLLOUTS = (1, 2, 214)
"""Of these 214 found the product wrong: a deadline so short that progress was never noted, and never over."""


@pytest.mark.parametrize("seed", SEEDS)
def test_nothing_goes_wrong_under_the_faults_of_a_seed_and_all_is_well_after_them(seed: int) -> None:
    options = draw_options(seed)
    result = run_seed(options, checkers=(*checkers_for(options), KnownFields))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", KEPT)
def test_a_seed_that_once_found_something_finds_nothing_any_more(seed: int) -> None:
    result = run_seed(draw_options(seed))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", KEPT_OF_MEMBERS)
def test_members_come_and_go_under_faults_and_the_list_is_the_wanted_one_after_them(seed: int) -> None:
    result = run_seed(draw_options(seed, members=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", KEPT_OF_CERTIFICATES)
def test_everybody_has_a_good_certificate_after_the_faults(seed: int) -> None:
    result = run_seed(draw_options(seed, certificates=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", KEPT_OF_ROLLOUTS)
def test_templates_change_under_faults_and_the_good_ones_run_after_them(seed: int) -> None:
    result = run_seed(draw_options(seed, rollouts=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", range(1, 9))
def test_no_constraint_is_broken_under_faults_and_what_can_run_runs_after_them(seed: int) -> None:
    result = run_seed(draw_options(seed, placing=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", range(1, 7))
def test_a_volume_has_one_writer_at_a_time_and_stays_under_faults(seed: int) -> None:
    options = draw_options(seed, volumes=True)
    result = run_seed(options, checkers=(*checkers_for(options), KnownFields))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", range(1, 7))
def test_tasks_are_moved_to_better_nodes_under_faults_and_all_is_even_after_them(seed: int) -> None:
    result = run_seed(draw_options(seed, rebalancing=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", range(1, 13))
def test_every_due_time_has_one_run_or_one_recorded_skip_under_faults(seed: int) -> None:
    result = run_seed(draw_schedules(seed))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", [5, 190])
def test_members_with_certificates_come_and_go(seed: int) -> None:
    result = run_seed(draw_options(seed, members=True, certificates=True))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize(
    ("kinds", "promoted_min", "removed_min"),
    [(("end-task",), 4, 2), (("crash-coordinator", "lose-lease", "cut"), 2, 1)],
    ids=["calm", "faults"],
)
def test_one_grows_to_three_to_five_and_goes_back_to_three(
    kinds: tuple[str, ...], promoted_min: int, removed_min: int
) -> None:
    """Under faults the first may leave before the last has come, or too many are away for anybody to leave."""
    acts = ("join", "join", "join", "join", "leave", "leave")
    story = Membership(founders=1, acts=acts, act_pause_s=6.0, min_quorum=1)
    options = build_options(replace(draw_options(7), kinds=kinds, fault_pause_s=4.0), story, None)
    result = run_seed(options, keep_trace=True)
    assert not result.failed, "\n".join(explain(result))
    assert sum(" promote member " in line for line in result.trace_tail) >= promoted_min
    assert sum(" remove member " in line for line in result.trace_tail) >= removed_min


@pytest.mark.parametrize("seed", [1, 2])
def test_a_larger_cluster_is_well_too(seed: int) -> None:
    result = run_seed(draw_options(seed, size=FULL, coordinators=5))
    assert not result.failed, "\n".join(explain(result))


def test_one_seed_gives_one_run_whatever_else_the_process_has_run() -> None:
    first = run_seed(draw_options(9))
    run_seed(draw_options(10))
    assert run_seed(draw_options(9)).trace_hash == first.trace_hash


@functools.cache
def hash_here(members: bool) -> str:
    """Return the hash of one run in this process, whose own hash seed is any."""
    return run_seed(draw_options(9, members=members, certificates=members)).trace_hash


@functools.cache
def hashes_under(hash_seed: str) -> list[str]:
    """Return the hashes of the same runs, without and with members, in a process of this hash seed."""
    code = (
        "import gc; gc.disable()\n"  # what is imported is no garbage, and this ends soon
        "from tests.harness.sim.options import draw_options; from tests.harness.sim.run import run_seed\n"
        "for members in (False, True):"
        " print(run_seed(draw_options(9, members=members, certificates=members)).trace_hash)"
    )
    environment = os.environ | {"PYTHONHASHSEED": hash_seed}
    told = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    return told.stdout.split()


@pytest.mark.parametrize("members", [False, True])
@pytest.mark.parametrize("hash_seed", ["1", "4711"])
def test_one_seed_gives_one_run_under_any_hash_seed(hash_seed: str, members: bool) -> None:
    assert hashes_under(hash_seed)[members] == hash_here(members)


def test_different_seeds_give_different_runs() -> None:
    assert len({run_seed(draw_options(seed, size=SMALL)).trace_hash for seed in (3, 4, 5)}) == 3
