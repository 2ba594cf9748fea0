"""What people are told when they apply workloads that come after others."""

import pytest

from cloudless.errors import InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.test_privileges import CONTEXT, serving


def write(**orders):
    """Return a request for workloads, each after another one."""
    head = "apiVersion: cloudless/v1\nkind: Workload"
    documents = [
        f"{head}\nmetadata: {{name: {name}}}\nspec: {{command: [a], after: [{after}]}}"
        for name, after in orders.items()
    ]
    return pb.ApplyWorkloadRequest(manifest="\n---\n".join(documents))


@virtually
async def test_apply_tells_what_is_not_there_yet_and_refuses_a_circle():
    async with serving("0.3") as made:
        (result,) = (await made.workloads.ApplyWorkload(write(web="db"), CONTEXT)).results
        assert list(result.warnings) == ["spec.after: there is no workload db yet; new tasks start when it is ready"]
        with pytest.raises(InvalidSpec, match="is a circle: db -> web -> db"):
            await made.workloads.ApplyWorkload(write(db="web"), CONTEXT)
        (result,) = (await made.workloads.ApplyWorkload(write(db=""), CONTEXT)).results
        assert not result.warnings


@virtually
async def test_plan_tells_what_is_waited_for():
    async with serving("0.3") as made:
        manifest = write(web="db").manifest
        (planned,) = (await made.workloads.PlanWorkload(pb.PlanWorkloadRequest(manifest=manifest), CONTEXT)).workloads
        assert list(planned.waiting) == ["new tasks start when db is ready: there is no such workload yet"]
