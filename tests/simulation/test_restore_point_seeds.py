"""Run failed releases and rollbacks with data under faults. `scripts/sim --restore-points` runs more seeds."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.harness.sim.options import RestorePoints, draw_restore_points
from tests.harness.sim.report import explain
from tests.harness.sim.run import run_seed

PHASES = ("PREPARING", "DRAINING", "STOPPING", "STARTING")
SITUATIONS = {
    "automatic revert",
    "refused revert",
    "aborted revert",
    "manual revert",
    "undo",
    "fault in point PENDING",
    "fault in point REFRESHING",
    *(f"fault in {kind} rollback {phase}" for kind in ("automatic", "manual") for phase in PHASES),
}


@pytest.mark.parametrize("seed", range(1, 10))
def test_a_release_keeps_its_data_guarantees_under_faults(seed):
    result = run_seed(draw_restore_points(seed))
    assert not result.failed, "\n".join(explain(result))


def test_the_simulation_reaches_every_outcome_and_a_fault_in_every_step():
    project = RestorePoints(migrator="step", database="n1", commands=("exec",), step_fault_share=0.6)
    missing = set(SITUATIONS)
    for seed in range(1, 61):
        result = run_seed(replace(draw_restore_points(seed, coordinators=1), restore_points=project))
        assert not result.failed, "\n".join(explain(result))
        missing -= set(result.coverage)
        if not missing:
            break
    assert not missing


def test_a_seed_repeats_exactly():
    first, second = (run_seed(draw_restore_points(3)) for _ in range(2))
    assert first.trace_hash == second.trace_hash
