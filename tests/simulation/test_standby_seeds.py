"""Run each kind of outage of a protected volume's host with one coordinator and with three coordinators."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.harness.sim.options import OUTAGES, Standbys, draw_standbys
from tests.harness.sim.report import explain
from tests.harness.sim.run import run_seed


def draw_with_outage(seed, outage):
    options = draw_standbys(seed, coordinators=seed % 2)
    return replace(options, standbys=replace(options.standbys, outage=outage))


@pytest.mark.parametrize("seed", range(1, 2 * len(OUTAGES) + 1))
def test_a_protected_volume_keeps_its_guarantees_under_faults(seed: int) -> None:
    result = run_seed(draw_standbys(seed))
    assert not result.failed, "\n".join(explain(result))


def test_a_failed_move_does_not_prolong_the_backoff_of_a_failed_conversion() -> None:
    result = run_seed(draw_with_outage(1360, "freeze-agent"))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", [1841, 2233])
def test_nodes_that_fail_together_are_replaced_as_predicted(seed: int) -> None:
    result = run_seed(draw_with_outage(seed, "power-cut"))
    assert not result.failed, "\n".join(explain(result))


def test_what_if_applies_the_same_lag_bound_as_the_leader():
    result = run_seed(draw_with_outage(1907, "freeze-runtime"))
    assert not result.failed, "\n".join(explain(result))


def test_the_simulation_reaches_an_increment_after_a_move_for_a_shutdown():
    assert any(
        "increment after move for a shutdown" in run_seed(draw_with_outage(seed, "shutdown")).coverage
        for seed in range(1, 30, 2)
    )


@pytest.mark.parametrize(
    ("outage", "situation"), [("disk-hang", "failover from a failed disk"), ("docker-down", "planned move")]
)
def test_the_simulation_takes_a_volume_from_a_host_that_stays_online(outage, situation):
    options = (replace(draw_with_outage(seed, outage), standbys=Standbys(outage=outage)) for seed in range(1, 30, 2))
    assert any(situation in run_seed(drawn).coverage for drawn in options)


@pytest.mark.parametrize("seed", [178, 280])
def test_cleanup_follows_the_move_of_an_unprotected_volume_and_keeps_the_base_of_a_revert(seed: int) -> None:
    result = run_seed(draw_standbys(seed))
    assert not result.failed, "\n".join(explain(result))
