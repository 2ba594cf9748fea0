"""The setup that `test_condition_evictions` shares with other test modules."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from cloudless.core import keys
from cloudless.core.model import (
    NodeCondition,
    Placement,
    RestartCondition,
    RestartPolicy,
    SpreadTopology,
    TaskState,
)
from cloudless.core.model.node_condition import (
    RUNTIME_DOWN,
    RUNTIME_GRACE_S,
    RUNTIME_HUNG,
)
from cloudless.core.network.service_discovery.endpoints import is_serving
from cloudless.core.orchestration import plan_workload
from cloudless.core.orchestration.node_downtime import runtime_key
from tests.harness.builders import DOCKER, build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, REF, Stage

NEVER = RestartPolicy(condition=RestartCondition.NEVER)


@dataclass(slots=True)
class ConditionStage(Stage):
    """A stage whose nodes report conditions. The tasks of a node with a failed runtime neither start nor stop."""

    failed_at_ms: dict[str, int] = field(default_factory=dict)

    @classmethod
    def start(cls, nodes=3, **spec):
        stage = cls()
        for number in range(nodes):
            stage.cluster.add_node(f"n{number}", capacity=CAPACITY)
        spec = {"replicas": 1, "executor": DOCKER, "image": "web", "command": ("run", "v1"), **spec}
        spec["placement"] = Placement(spread_topology=SpreadTopology.NODE)
        stage.cluster.add_workload(build_workload(**spec))
        stage.go_on()
        return stage

    def report(self, node_id, *kinds, warning=False):
        conditions = tuple(NodeCondition(kind=kind, message="the cause", warning=warning) for kind in kinds)
        info = self.cluster.machine.nodes[node_id].info
        self.cluster.put(keys.node_info(node_id), replace(info, conditions=conditions))
        self.failed_at_ms.pop(node_id, None)
        if self.cluster.machine.nodes[node_id].runtime_failure is not None:
            self.failed_at_ms[node_id] = self.now_ms

    def break_runtime(self, *, serving, for_s=RUNTIME_GRACE_S):
        """Let the runtime of the first task's node fail, and return that task."""
        task = self.active()[0]
        self.report(task.desired.node_id, RUNTIME_HUNG if serving else RUNTIME_DOWN)
        self.cluster.report(task.id, TaskState.RUNNING, ready=serving)
        self.pass_s(for_s)
        return task

    def decide(self):
        downtimes_s = {runtime_key(id): (self.now_ms - at_ms) / 1000 for id, at_ms in self.failed_at_ms.items()}
        return plan_workload(self.cluster.machine, *REF, self.now_ms, self.term, downtimes_s)

    def obey(self):
        for task in self.tasks():
            if not task.ended and task.desired.node_id not in self.failed_at_ms:
                if not task.wanted:
                    self.cluster.report(task.id, TaskState.STOPPED)
                elif task.state is not TaskState.RUNNING:
                    self.cluster.report(task.id, TaskState.RUNNING, ready=True, started_at_ms=self.now_ms)

    def active(self):
        return [task for task in self.tasks() if task.active]

    def active_ids(self):
        return [task.id for task in self.active()]

    def is_replaced(self, old):
        return [task.desired.node_id != old.desired.node_id and is_serving(task) for task in self.active()] == [True]
