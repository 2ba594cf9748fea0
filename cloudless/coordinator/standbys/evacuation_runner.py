"""Start and retry the moves of groups that must leave their nodes. A new leader starts all delays again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.move_copy import build_move_snapshot_id
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import VolumeMove
from cloudless.core.plan import Change
from cloudless.core.standbys.evacuation_causes import (
    INTERRUPTION_RETRIES_S,
    POLICIES,
    EvacuationCause,
    find_evacuation,
    has_runtime_failed,
)
from cloudless.core.standbys.evacuations import Evacuation, plan_evacuation, record_evacuation_failure
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.volumes.volume_lookup import find_move
from cloudless.errors import Conflict


@dataclass(slots=True)
class _Attempts:
    """The attempts to move one group off its node. `orders` maps each target node to the latest move there."""

    cause: EvacuationCause
    due_s: float
    orders: dict[str, str] = field(default_factory=dict)
    interrupting_orders: set[str] = field(default_factory=set)
    backoff_s: float = 0.0

    def observe(self, move: VolumeMove, now_s: float, *, is_interruption: bool) -> None:
        """Schedule the next attempt, in case the active move fails."""
        policy = POLICIES[self.cause]
        if self.orders.get(move.node_id) != move.order:
            if move.node_id in self.orders:  # All candidates have failed, so each of them gets another attempt.
                self.orders.clear()
            self.orders[move.node_id] = move.order
            # The backoff continues from the previous delay, which an interruption may have replaced.
            self.backoff_s = compute_backoff(2, self.backoff_s, policy.retry_max_s) or policy.retry_s
        if is_interruption and policy.retry_s:
            self.interrupting_orders.add(move.order)
            self.backoff_s = max(INTERRUPTION_RETRIES_S[: len(self.interrupting_orders)])
        self.due_s = now_s + self.backoff_s


class EvacuationRunner:
    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._attempts: dict[tuple[str, ...], _Attempts] = {}

    def reconcile(self, groups: Sequence[VolumeGroup]) -> list[Change | None]:
        now_s, previous, changes = self._context.clock.monotonic_s(), self._attempts, []
        self._attempts = {}
        for group in groups:
            if (cause := find_evacuation(self._context.view, group)) is None:
                continue
            attempts = previous.get(group.ids)
            if attempts is None or attempts.cause is not cause:
                attempts = _Attempts(cause, now_s + POLICIES[cause].delay_s)
            self._attempts[group.ids] = attempts
            changes.append(self._advance(group, attempts, now_s))
        return changes

    def _advance(self, group: VolumeGroup, attempts: _Attempts, now_s: float) -> Change | None:
        if move := next(filter(None, map(find_move, group.records)), None):
            is_interruption = bool(move.final_snapshot_id) and not has_runtime_failed(self._context.view, group)
            attempts.observe(move, now_s, is_interruption=is_interruption)
        if move or now_s < attempts.due_s:
            return None
        try:
            return self._start_move(group, attempts)
        except Conflict as error:
            attempts.due_s = now_s + POLICIES[attempts.cause].retry_s
            return record_evacuation_failure(group, error.message)

    def _start_move(self, group: VolumeGroup, attempts: _Attempts) -> Change | None:
        context = self._context
        evacuation = Evacuation(
            attempts.cause,
            context.clock.wall_ms(),
            failed_ids=attempts.orders,
            final_snapshot_id=build_move_snapshot_id(context),
        )
        return plan_evacuation(context.view, group, evacuation)
