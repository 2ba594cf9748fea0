"""The leader reports a blocked second server, and removes it first when the workload is scaled down."""

import pytest

from cloudless.core.model import RolloutPhase, RolloutStrategy, TaskState
from cloudless.core.orchestration import explain_workload, summarize_workload
from cloudless.core.volumes.write_conflicts import Holder, describe_block
from tests.unit.core.orchestration.claims_fixtures import Project, claim
from tests.unit.core.orchestration.volumes_fixtures import DataStage


def block(project, workload, slot, holder):
    """Start all tasks, then report one task as blocked. Return its message."""
    project.plan()
    project.obey()
    (task,) = [task for task in project.active() if (task.desired.workload, task.desired.slot) == (workload, slot)]
    reason = describe_block(holder, "PostgreSQL")
    project.cluster.report(task.id, TaskState.BACKOFF, message=reason.message, reason_code=reason.code)
    return reason.message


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
    assert summarize_workload(project.cluster.machine, "default", "pg").state.value == "DEGRADED"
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


class GuardedStage(DataStage):
    """The agent blocks every task except that of slot 0. With `holder`, it blocks all tasks of version 2."""

    holder = None

    def obey(self):
        for task in [task for task in self.tasks() if not task.ended]:
            version = task.desired.spec.command[-1]
            holder = Holder("data", "web", 0) if task.desired.slot else None
            holder = self.holder if self.holder and version == "v2" else holder
            if not task.wanted:
                self.cluster.report(task.id, TaskState.STOPPED, finished_at_ms=self.now_ms)
            elif holder and task.state is not TaskState.BACKOFF:
                self.cluster.report(
                    task.id, TaskState.BACKOFF, message="blocked", reason_code=describe_block(holder, "PostgreSQL").code
                )
            elif not holder and task.state is not TaskState.RUNNING:
                stamps = {"started_at_ms": self.now_ms, "ready_since_ms": self.now_ms}
                self.cluster.report(task.id, TaskState.RUNNING, ready=version not in self.broken, **stamps)

    def update(self):
        """Roll out version 2, and let several progress deadlines pass."""
        self.change("v2")
        for _ in range(20):
            self.go_on()
            self.pass_s(self.record.spec.rollout.progress_deadline_s / 5)


@pytest.mark.parametrize("replicas", [2, 3])
@pytest.mark.parametrize(
    "rollout",
    [
        {},
        {"batch_size": 1},
        {"strategy": RolloutStrategy.RECREATE},
        {"strategy": RolloutStrategy.CANARY, "canary": 1, "auto_promote": True},
    ],
)
def test_an_update_replaces_the_server_although_other_replicas_are_blocked(replicas, rollout):
    stage = GuardedStage.holding(replicas, volume=claim("data"), progress_deadline_s=100, **rollout)
    stage.update()
    assert (stage.versions(), stage.notes.phase) == ({"v2": replicas}, RolloutPhase.COMPLETED)
    assert stage.notes.reason.startswith(f"1 of {replicas} tasks are available; the rest cannot start")
    assert summarize_workload(stage.cluster.machine, "default", "web").state.value == "DEGRADED"


@pytest.mark.parametrize("fault", ["never ready", "blocked by another workload"])
def test_an_update_that_leaves_no_server_is_rolled_back(fault):
    stage = GuardedStage.holding(2, volume=claim("data"), progress_deadline_s=100)
    if fault == "never ready":
        stage.broken.add("v2")
    else:
        stage.holder = Holder("data", "other", 0)
    stage.update()
    assert (stage.versions(), stage.notes.phase) == ({"v1": 2}, RolloutPhase.COMPLETED)
