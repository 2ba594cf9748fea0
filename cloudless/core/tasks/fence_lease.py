"""The lease that allows a node to run tasks with a `VolumeFence`.

A coordinator's response to a heartbeat proves that etcd listed the node as reachable at a certain time. The response
renews the lease as of that time, but only once the agent has applied assignments that are at least as new as that
status. A failover commits only while the node is unreachable, and stops the old tasks in the same transaction. A node
that returns after a failover therefore receives these stops before it has a lease again.

Times are monotonic seconds of the current boot.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from cloudless.core.model import VolumeFence
from cloudless.core.tasks.state_machine_types import LocalTask


@dataclass(frozen=True, slots=True)
class FenceLease:
    """`offered_s` becomes `renewed_s` as soon as `applied_revision` reaches `offered_revision`."""

    renewed_s: float = -math.inf
    applied_revision: int = 0
    offered_s: float = -math.inf
    offered_revision: int = 0

    def apply_response(self, reachable_s: float, revision: int) -> FenceLease:
        """Record that the status with the given revision listed the node as reachable at `reachable_s`."""
        if revision <= self.applied_revision:
            return replace(self, renewed_s=max(self.renewed_s, reachable_s))
        return replace(self, offered_s=reachable_s, offered_revision=revision) if reachable_s > self.offered_s else self

    def apply_assignments(self, revision: int) -> FenceLease:
        return replace(self, applied_revision=revision).apply_response(self.offered_s, self.offered_revision)


@dataclass(frozen=True, slots=True)
class FenceDeadline:
    """The times at which an attempt receives its stop signal and is killed, unless the lease is renewed before."""

    task_id: str
    attempt: int
    executor: str
    stop_at_s: float
    kill_at_s: float


def build_deadline(task: LocalTask, fence: VolumeFence, renewed_s: float) -> FenceDeadline:
    """Return the deadline of a task's current attempt. Without a lease, both times are 0."""
    stop_at_s = renewed_s + fence.stop_after_s
    return FenceDeadline(
        task_id=task.id,
        attempt=task.attempt,
        executor=task.desired.spec.executor.value,
        stop_at_s=max(0.0, stop_at_s),
        kill_at_s=max(0.0, stop_at_s + fence.stop_grace_s),
    )


def extend_deadline(existing: FenceDeadline | None, renewed: FenceDeadline, now_s: float) -> FenceDeadline:
    """Return the deadline after a renewal. An expired attempt stays expired, because it may have been replaced."""
    if existing is not None and existing.attempt >= renewed.attempt and now_s >= existing.stop_at_s:
        return existing
    return renewed
