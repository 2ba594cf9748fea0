"""At most one copy of a task, when that was asked for, though its agent is frozen. `tests/faults` has every fault."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.cluster_spec import with_timers
from tests.integration.task_diary import command, overlap_s, read_lives
from tests.integration.timers import FAST_NODE_TIMEOUT

pytestmark = pytest.mark.integration


@with_timers(FAST_NODE_TIMEOUT)
def test_a_task_of_a_frozen_agent_has_ended_before_its_replacement_starts(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    diary = tmp_path / "diary"
    applied = cluster.apply(
        manifest_of(
            "only",
            command=command(diary),
            securityContext={"runAsNonRoot": False},
            stopAfter="2s",
            stopGrace="1s",
            lostAfter="4s",
        )
    )
    assert not applied.results[0].warnings
    cluster.until(lambda: read_lives(diary), "it runs")
    (victim,) = {task.desired.node_id for task in cluster.tasks("only")}
    cluster.signal(victim, signal.SIGSTOP)
    try:
        cluster.until(lambda: len(read_lives(diary)) > 1, "it was replaced")
    finally:
        cluster.signal(victim, signal.SIGCONT)
    cluster.wait_ready()
    old, new = read_lives(diary)
    assert overlap_s(old, new) == 0.0
    assert old.notes[-1] < new.notes[0]


def test_a_lost_after_that_is_too_short_causes_a_warning(cluster: LocalCluster) -> None:
    (result,) = cluster.apply(manifest_of("loose", stopAfter="20s", stopGrace="10s", lostAfter="30s")).results
    (warning,) = result.warnings
    assert warning.startswith("spec.lostAfter: ")
    assert "more than 30s (`stopAfter` plus `stopGrace`)" in warning
