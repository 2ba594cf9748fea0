"""The setup that `test_service_tasks` shares with other test modules."""

import pytest
import yaml

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1.workload_pb2 import Task
from tests.unit.cli.compose.projects import asked, hold, write


def task(name, slot=0, state="RUNNING", **spec):
    desired = {"id": f"{name}-{slot}", "workload": name, "workload_uid": name, "slot": slot, "spec": spec}
    return Task(state=state, desired={**desired, "node_id": "n1"}, observed={"host": "192.0.2.1"})


@pytest.fixture
def deploy(coordinator):
    """Deploy workloads and tasks. A workload's tasks disappear when the workload is stopped or deleted."""

    def deploy_project(workloads, tasks, **fields):
        write({workload.record.name: {"image": "x"} for workload in workloads}, volumes={"data": None})
        existing = hold(coordinator, *workloads, **fields)

        def list_tasks(_):
            applied = {yaml.safe_load(r.manifest)["metadata"]["name"] for r in asked(coordinator, rpc.APPLY_WORKLOAD)}
            return rpc.LIST_TASKS.response(tasks=[t for t in tasks if t.desired.workload in existing.keys() - applied])

        def get_workload(request):
            manifest = yaml.safe_dump({"metadata": {"name": request.name}, "spec": {"replicas": 1}})
            return rpc.GET_WORKLOAD.response(workload=existing[request.name], manifest=manifest)

        coordinator.answer(rpc.LIST_TASKS, list_tasks)
        coordinator.answer(rpc.GET_WORKLOAD, get_workload)
        return existing

    return deploy_project
