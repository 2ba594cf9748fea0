"""Injected bugs in restore points and in rollbacks with data."""

from __future__ import annotations

from dataclasses import replace

from tests.harness.sim.options import RestorePoints
from tests.simulation.mutation import Mutation, Patch

_POINTS = "cloudless.core.compose.releases.restore_points"
_EVIDENCE = f"{_POINTS}.write_evidence"
_STEPS = f"{_POINTS}.rollback_steps"
_PROJECT = RestorePoints(migrator="step", database="n1", step_fault_share=0.1)


def _bug(name: str, checker: str, *patches: Patch, **project: object) -> Mutation:
    options = replace(_PROJECT, **project)  # type: ignore[arg-type]
    return Mutation(f"restore points: {name}", patches, (checker,), seeds_max=100, restore_points=options)


RESTORE_POINT_BUGS = (
    _bug(
        "a version that has been ready counts as unused",
        "WritesKept",
        Patch(f"{_EVIDENCE}:_describe_use", "task.observed.was_ready", "False"),
    ),
    _bug(
        "exec is ignored",
        "WritesKept",
        Patch(
            f"{_EVIDENCE}:_describe_use",
            "_get_mark(task) != baseline.access_marks.get(task.id, NEVER_ACCESSED)",
            "False",
        ),
        commands=("exec",),
    ),
    _bug(
        "the point is refreshed while a worker is running",
        "WritesKept",
        Patch(f"{_EVIDENCE}:check_refresh", " or not list_engines(view, record)", ""),
        worker="unchanged",
    ),
    _bug(
        "a published port is ignored",
        "WritesKept",
        Patch(f"{_POINTS}.data_access:describe_outside_access", "port.published", "False"),
        publishes_port=True,
    ),
    _bug(
        "only the first disk is switched",
        "AllOrNone",
        Patch(
            f"{_STEPS}:_switch", "template, now_ms) for group in groups]", "template, now_ms) for group in groups[:1]]"
        ),
        database="n3",
    ),
    _bug(
        "a change of the large volume is ignored",
        "AllOrNone",
        Patch(f"{_STEPS}:_start_stopping", "if facts.changed_volumes:", "if False:"),
        volumes=("files", "media"),
    ),
    _bug(
        "the clients keep running",
        "VersionsApart",
        Patch(f"{_POINTS}.rollback_requests:start_rollback", "if not list_engines(view, record)", "if False"),
        worker="released",
    ),
    _bug(
        "the data that a user has replaced expires at once",
        "DisplacedKept",
        Patch(f"{_STEPS}:_switch", "if request.is_automatic else 0", "if request.is_automatic else now_ms"),
    ),
    _bug(
        "a release does not wait for its point",
        "PointsPrecede",
        Patch(
            "cloudless.coordinator.standbys.release_gate:ReleaseGate.plan_delays", "for ref in delayed", "for ref in ()"
        ),
        Patch("cloudless.core.standbys.snapshot_orders:_complete_point", "not point.error and", "False and"),
    ),
    _bug(
        "unrecorded copies are not deleted",
        "Convergence",
        Patch("cloudless.coordinator.standbys.undo_snapshotter:UndoSnapshotter._prune", "old.id < current_id", "False"),
    ),
)
