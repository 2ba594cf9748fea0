"""Time the moves of `core.standbys.runtime_moves`. A new leader starts all periods again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.core.backoff import compute_backoff
from cloudless.core.orchestration.condition_evictions import RUNTIME_GRACE_S
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, is_moving
from cloudless.core.standbys.pool_failures import RETURN_AFTER_S
from cloudless.core.standbys.runtime_moves import has_runtime_failed, is_out_of_service, plan_runtime_move

RETRY_S = 10.0
RETRY_MAX_S = 300.0


@dataclass(slots=True)
class _Failure:
    move_at_s: float
    attempts: int = 0


class RuntimeEvacuation:
    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._failures: dict[tuple[str, ...], _Failure] = {}
        self._return_at_s: dict[tuple[str, str], float] = {}
        """Keyed by the qualified name of a group's first volume, and by the node."""

    def reconcile(self, groups: Sequence[VolumeGroup]) -> list[Change | None]:
        now_s = self._context.clock.monotonic_s()
        affected = [group for group in groups if has_runtime_failed(self._context.view, group)]
        self._failures = {
            group.ids: self._failures.get(group.ids) or _Failure(now_s + RUNTIME_GRACE_S) for group in affected
        }
        self._return_at_s = {key: at_s for key, at_s in self._return_at_s.items() if now_s < at_s}
        return [self._plan_move(group, now_s) for group in affected]

    def _plan_move(self, group: VolumeGroup, now_s: float) -> Change | None:
        view, failure = self._context.view, self._failures[group.ids]
        if now_s < failure.move_at_s or any(map(is_moving, group.records)) or not is_out_of_service(view, group):
            return None
        name = f"{group.namespace}/{group.names[0]}"
        left_ids = [node_id for other, node_id in self._return_at_s if other == name]
        change = plan_runtime_move(view, group, self._context.clock.wall_ms(), avoid=left_ids)
        if change is not None:
            failure.attempts += 1
            failure.move_at_s = now_s + compute_backoff(failure.attempts, RETRY_S, RETRY_MAX_S)
            self._return_at_s[name, group.node_id] = now_s + RETURN_AFTER_S
        return change
