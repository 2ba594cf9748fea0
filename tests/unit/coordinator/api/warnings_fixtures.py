"""Collect the warnings of a plan, a dry run and an apply."""

from cloudless.rpc.v1 import workload_pb2 as pb
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT


async def apply(made, *documents):
    """Return the warnings of an apply, after checking that the plan and the dry run gave the same warnings."""
    manifest = "\n---\n".join(documents)
    answers = [
        (await made.workloads.PlanWorkload(pb.PlanWorkloadRequest(manifest=manifest), CONTEXT)).workloads,
        (await made.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=manifest, dry_run=True), CONTEXT)).results,
        (await made.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=manifest), CONTEXT)).results,
    ]
    planned, previewed, applied = ([text for result in answer for text in result.warnings] for answer in answers)
    assert planned == previewed == applied
    return applied
