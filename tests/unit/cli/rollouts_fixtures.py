"""The setup that `test_rollouts` shares with other test modules."""

from __future__ import annotations

from typing import Any

from cloudless.rpc.v1 import objects_pb2 as objects
from cloudless.rpc.v1 import workload_pb2 as pb


def rollout_of(
    phase: str = "", *, generation: int = 2, rollback_of: int = 0, reason: str = "", **counts: Any
) -> pb.GetRolloutResponse:
    """Return how a workload stands whose rollout is in `phase` (none: it never changed)."""
    seen = {"desired": 3, "active": 3, "running": 3, "ready": 3, "updated": 3, "state": "RUNNING", **counts}
    record = objects.WorkloadRecord(
        namespace="default",
        name="web",
        generation=generation,
        task_generation=1 if rollback_of else generation,
        rollout_generation=generation if phase else 0,
        rollback_of=rollback_of,
    )
    answer = pb.GetRolloutResponse(workload=pb.Workload(record=record, summary=pb.WorkloadSummary(**seen)))
    if phase:
        answer.rollout.CopyFrom(
            objects.RolloutRecord(
                rollout=generation,
                generation=record.task_generation,
                rollback_of=rollback_of,
                phase=objects.RolloutPhase.Value(f"ROLLOUT_PHASE_{phase}"),
                reason=reason,
            )
        )
    return answer


def first(available: int | None, crashing: str = "") -> pb.GetRolloutResponse:
    """Return how a workload stands that has its first template, of which the leader takes no notes."""
    answer = rollout_of(generation=1)
    answer.crashing = crashing
    if available is not None:
        answer.available = available
    return answer
