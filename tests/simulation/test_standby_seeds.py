"""Run each kind of outage of a protected volume's host with one coordinator and with three coordinators."""

from __future__ import annotations

import pytest

from tests.harness.sim.options import OUTAGES, draw_standbys
from tests.harness.sim.report import explain
from tests.harness.sim.run import run_seed


@pytest.mark.parametrize("seed", range(1, 2 * len(OUTAGES) + 1))
def test_a_protected_volume_keeps_its_guarantees_under_faults(seed: int) -> None:
    result = run_seed(draw_standbys(seed))
    assert not result.failed, "\n".join(explain(result))


def test_a_failed_move_does_not_prolong_the_backoff_of_a_failed_conversion() -> None:
    result = run_seed(draw_standbys(1360))
    assert not result.failed, "\n".join(explain(result))


@pytest.mark.parametrize("seed", [1841, 2233])
def test_nodes_that_fail_together_are_replaced_as_predicted(seed: int) -> None:
    result = run_seed(draw_standbys(seed))
    assert not result.failed, "\n".join(explain(result))


def test_what_if_applies_the_same_lag_bound_as_the_leader():
    result = run_seed(draw_standbys(1907))
    assert not result.failed, "\n".join(explain(result))
