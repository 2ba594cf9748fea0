"""Carry out the moves of protected volumes."""

from __future__ import annotations

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.move_copy import MoveCopy, build_move_snapshot_id
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, list_group_tasks
from cloudless.core.standbys.incremental_moves import (
    check_runtime,
    list_incremental_moves,
    must_keep_running,
    plan_final_phase,
    plan_move_end,
)
from cloudless.core.volumes.moves import PROGRESS_STEP, abort_move, get_move, plan_download_step, record_progress

EXIT_TIMEOUT_S = 15.0
"""How long a move waits beyond `stopGrace` while Docker has failed. The standby is not updated meanwhile."""


class MoveRunner:
    """While `is_active` is set, any change to a task or node can advance a move."""

    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._copies: dict[tuple[str, str], tuple[MoveCopy, Job]] = {}
        self._exit_deadlines_s: dict[tuple[str, str], float] = {}
        self.is_active = False

    def reconcile(self) -> list[Change | None]:
        """Start and cancel the calls to agents, and return the changes to commit."""
        view = self._context.view
        moves = {_build_key(group): group for group in list_incremental_moves(view)}
        self.is_active = bool(moves)
        for key in [key for key in self._copies if key not in moves]:
            self._copies.pop(key)[1].cancel()
        self._exit_deadlines_s = {key: at_s for key, at_s in self._exit_deadlines_s.items() if key in moves}
        return [
            plan_move_end(view, group) or plan_download_step(view, group.volumes) or self._advance(group)
            for group in moves.values()
        ]

    def _advance(self, group: VolumeGroup) -> Change | None:
        view, key = self._context.view, _build_key(group)
        if key not in self._copies:
            self._start_copy(group)
            return self._abort_if_stuck(group)
        copy, job = self._copies[key]
        if error := describe_failure(job):
            return abort_move(view, group.volumes, error)
        if not job.done():
            return _plan_progress(group, copy)
        if must_keep_running(view, group):  # A run or a download has started since the job ended.
            self._start_copy(group)
            return None
        return plan_final_phase(view, group, build_move_snapshot_id(self._context))

    def _abort_if_stuck(self, group: VolumeGroup) -> Change | None:
        view, now_s = self._context.view, self._context.clock.monotonic_s()
        if not (error := check_runtime(view, group)):
            return None
        grace_s = max(task.desired.spec.stop_grace_s for task in list_group_tasks(view, group))
        deadline_s = self._exit_deadlines_s.setdefault(_build_key(group), now_s + grace_s + EXIT_TIMEOUT_S)
        return abort_move(view, group.volumes, error) if now_s >= deadline_s else None

    def _start_copy(self, group: VolumeGroup) -> None:
        context, move = self._context, get_move(group.records[0])
        if move.final_snapshot_id and list_group_tasks(context.view, group):
            return
        copy = MoveCopy(context, group)
        work = copy.finish() if move.final_snapshot_id else copy.catch_up()
        job = context.jobs.start(f"moving {group.describe()} to node {move.node_id}", work)
        self._copies[_build_key(group)] = (copy, job)


def _plan_progress(group: VolumeGroup, copy: MoveCopy) -> Change | None:
    for volume in group.volumes:
        move = get_move(volume.record)
        copied_bytes = min(copy.copied_bytes.get(volume.record.id, 0), move.size_bytes)
        if copied_bytes - move.copied_bytes > PROGRESS_STEP * move.size_bytes:
            return record_progress(volume, copied_bytes)
    return None


def _build_key(group: VolumeGroup) -> tuple[str, str]:
    move = get_move(group.records[0])
    return move.id, move.final_snapshot_id
