"""Compute the `outcome` of a `GetRolloutResponse` from its other fields."""

from __future__ import annotations

from dataclasses import asdict

from cloudless.core.orchestration.rollout_outcome import RolloutFacts, evaluate_rollout
from cloudless.rpc.v1.objects_pb2 import RolloutPhase
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, RolloutOutcome


def build_outcome(response: GetRolloutResponse, workload: str, generation: int) -> RolloutOutcome:
    """Return the outcome for a caller that waits for `generation` of `workload` (`namespace/name`)."""
    record, summary = response.workload.record, response.workload.summary
    phase = RolloutPhase.Name(response.rollout.phase) if response.HasField("rollout") else ""
    facts = RolloutFacts(
        workload=workload,
        counts=summary,
        generation=record.generation,
        rollout_generation=record.rollout_generation,
        rollback_of=record.rollback_of,
        is_deleted=record.deleted_at_ms > 0,
        phase=phase.removeprefix("ROLLOUT_PHASE_"),
        phase_reason=response.rollout.reason,
        hindrances=tuple(response.hindrances),
        available=response.available if response.HasField("available") else None,
        surplus=response.surplus if response.HasField("surplus") else max(0, summary.active - summary.desired),
        crashing=response.crashing,
        start_failed=response.start_failed,
        rollback_in_s=response.rollback_in_s if response.HasField("rollback_in_s") else None,
        blocked_by=response.blocked_by,
        second_server=response.second_server,
        prefetch_error=response.prefetch_error,
        pre_deploy_error=summary.runs.pre_deploy_error,
    )
    return RolloutOutcome(**asdict(evaluate_rollout(facts, generation)))
