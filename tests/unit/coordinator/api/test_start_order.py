"""The messages that users see when they apply workloads that depend on other workloads."""

import pytest

from cloudless.errors import InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT, serving


def write(**orders):
    """Return a request for workloads, each after another one."""
    head = "apiVersion: cloudless/v1\nkind: Workload"
    documents = [
        f"{head}\nmetadata: {{name: {name}}}\nspec: {{command: [a], after: [{after}]}}"
        for name, after in orders.items()
    ]
    return pb.ApplyWorkloadRequest(manifest="\n---\n".join(documents))


@virtually
async def test_apply_warns_about_a_missing_dependency_and_rejects_a_cycle():
    async with serving("0.15") as made:
        (result,) = (await made.workloads.ApplyWorkload(write(web="db"), CONTEXT)).results
        assert list(result.warnings) == [
            "spec.after: workload db does not exist yet; new tasks will wait until that workload is ready"
        ]
        with pytest.raises(InvalidSpec, match=r"creates a dependency cycle \(db -> web -> db\)"):
            await made.workloads.ApplyWorkload(write(db="web"), CONTEXT)
        (result,) = (await made.workloads.ApplyWorkload(write(db=""), CONTEXT)).results
        assert not result.warnings


@virtually
async def test_plan_reports_unmet_dependencies():
    async with serving("0.15") as made:
        manifest = write(web="db").manifest
        (planned,) = (await made.workloads.PlanWorkload(pb.PlanWorkloadRequest(manifest=manifest), CONTEXT)).workloads
        assert list(planned.waiting) == [
            "new tasks are waiting until workload db is ready: the workload does not exist yet"
        ]


@pytest.mark.parametrize(
    ("replacement", "changes_template"), [("[a]", False), ("[a], replicas: 2", False), ("[b]", True)]
)
@virtually
async def test_plan_reports_whether_the_tasks_would_be_replaced(replacement, changes_template):
    async with serving("0.15") as made:
        await made.workloads.ApplyWorkload(write(web="db"), CONTEXT)
        request = pb.PlanWorkloadRequest(manifest=write(web="db").manifest.replace("[a]", replacement))
        (planned,) = (await made.workloads.PlanWorkload(request, CONTEXT)).workloads
        assert planned.changes_template is changes_template
