"""Rollout settings, which control how old tasks are replaced by tasks with a new template."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving


class RolloutStrategy(Enum):
    """The order in which a rollout stops old tasks and starts new tasks.

    ROLLING_UPDATE  replaces a few tasks at a time, within `max_surge` and the availability requirement
    RECREATE        stops all old tasks before it starts the first new task
    BLUE_GREEN      starts all new tasks, waits until they are ready, and then stops all old tasks together
    CANARY          starts `canary` new tasks first, and continues like ROLLING_UPDATE after they are promoted
    """

    ROLLING_UPDATE = "ROLLING_UPDATE"
    RECREATE = "RECREATE"
    BLUE_GREEN = "BLUE_GREEN"
    CANARY = "CANARY"


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout(Evolving):
    """The settings that control how a change to the task template is rolled out.

    During a rollout, up to `max_surge` extra tasks may exist, and up to `max_unavailable` replicas may be unavailable.
    If `min_available` is set, it replaces `max_unavailable`. Each limit can also be a percentage of the replicas. If a
    `…_percent` field is above 0, it applies, and the absolute field is 0 or None. Use `surge_of` and `available_least`
    to get the effective limits.

    At most `batch_size` tasks are replaced at a time, where 0 means as many as the limits allow. `pause_s` is the delay
    between batches. A new task must be ready for `min_ready_s` before it counts as available.

    A rollout fails if it makes no progress for `progress_deadline_s`, where 0 means no deadline. `auto_rollback` then
    restores the previous template. With `auto_promote`, CANARY and BLUE_GREEN rollouts continue automatically when the
    new tasks are ready, instead of waiting for a user.

    With `overlap_volumes`, a new task may start while the task that it replaces still writes to the same volumes.
    With `prefer_start_first`, an update starts each new task first if that is safe and there is capacity for it.
    With `rollback_release`, a failure rolls back the whole release of the Compose project instead of this workload.
    """

    strategy: RolloutStrategy = RolloutStrategy.ROLLING_UPDATE
    max_surge: int = 1
    max_unavailable: int = 0
    max_surge_percent: int = 0
    max_unavailable_percent: int = 0
    min_available: int | None = None
    min_available_percent: int = 0
    batch_size: int = 0
    pause_s: float = 0.0
    min_ready_s: float = 0.0
    progress_deadline_s: float = 600.0
    auto_rollback: bool = True
    canary: int = 0
    auto_promote: bool = False
    overlap_volumes: bool = False
    prefer_start_first: bool = False
    rollback_release: bool = False
    require_snapshot: bool | None = None
    skip_home_page_check: bool = False

    def surge_of(self, replicas: int) -> int:
        """Return the number of tasks that may exist in addition to `replicas` during a rollout.

        BLUE_GREEN doubles the number of tasks. A percentage is rounded up.
        """
        if self.strategy is RolloutStrategy.BLUE_GREEN:
            return replicas
        return _rounded_up(replicas, self.max_surge_percent) if self.max_surge_percent else self.max_surge

    def available_least(self, replicas: int) -> int:
        """Return the number of tasks that must stay available during a rollout.

        Percentages are rounded in favor of availability: `min_available` is rounded up and `max_unavailable` is rounded
        down. If no task could be replaced as a result and no surge is allowed, one task may be unavailable, as in
        Kubernetes.
        """
        if self.min_available_percent:
            least = _rounded_up(replicas, self.min_available_percent)
        elif self.min_available is not None:
            least = self.min_available
        elif self.max_unavailable_percent:
            least = replicas - replicas * self.max_unavailable_percent // 100
        else:
            least = replicas - self.max_unavailable
        most = replicas if self.surge_of(replicas) else replicas - 1
        return max(0, min(least, most))


def _rounded_up(replicas: int, percent: int) -> int:
    return -(-replicas * percent // 100)
