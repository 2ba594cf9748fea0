"""The leader reports a blocked second server, and removes it first when the workload is scaled down."""

import pytest

from cloudless.core.model import TaskState
from cloudless.core.orchestration import explain_workload, summarise_workload
from cloudless.core.volumes.writers import Holder, describe_block
from tests.unit.core.orchestration.test_claims import Project, claim


def block(project, workload, slot, holder):
    """Start all tasks, then report one task as blocked. Return its message."""
    project.plan()
    project.obey()
    (task,) = [task for task in project.active() if (task.desired.workload, task.desired.slot) == (workload, slot)]
    message = describe_block(holder, "PostgreSQL")
    project.cluster.report(task.id, TaskState.BACKOFF, message=message)
    return message


def explain(project, name):
    return explain_workload(project.cluster.machine, "default", name, project.now_ms).second_server


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.BACKOFF])
@pytest.mark.parametrize("serving", [0, 1])
def test_scaling_down_removes_the_blocked_task_even_while_the_first_restarts(serving, state):
    project = Project()
    project.add("pg", claim("data"), replicas=2)
    message = block(project, "pg", 1 - serving, Holder("data", "pg", serving))
    (first,) = [task for task in project.active() if task.desired.slot == serving]
    project.cluster.report(first.id, state)
    assert explain(project, "pg") == message
    assert summarise_workload(project.cluster.machine, "default", "pg").state.value == "DEGRADED"
    project.cluster.update_workload("pg", replicas=1)
    assert explain(project, "pg") == ""
    project.plan()
    assert [task.id for task in project.active()] == [first.id]


@pytest.mark.parametrize(
    "end_first",
    [
        lambda cluster: cluster.mark_deleted("pg"),
        lambda cluster: cluster.update_workload("pg", replicas=0),
        lambda cluster: cluster.update_workload("pg", volumes=()),
    ],
)
def test_a_block_is_not_reported_as_a_failure_once_the_first_server_is_leaving(end_first):
    project = Project()
    project.add("pg", claim("data"))
    project.add("renamed", claim("data"))
    message = block(project, "renamed", 0, Holder("data", "pg", 0))
    assert (explain(project, "renamed"), explain(project, "pg")) == (message, "")
    end_first(project.cluster)
    assert explain(project, "renamed") == ""
