"""The setup that `test_placement_groups` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import (
    NodeSpec,
    Placement,
    RestartCondition,
    RestartPolicy,
    Rollout,
    SpreadTopology,
    WorkloadTerm,
)
from cloudless.core.orchestration import change_spec
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.claims_fixtures import Project

STOP_FIRST = Rollout(max_surge=0, max_unavailable=1)
NEVER = RestartPolicy(condition=RestartCondition.NEVER)
STRATEGIES = [{}, {"rollout": STOP_FIRST}, {"rollout": STOP_FIRST, "restart_policy": NEVER}]


class Groups(Project):
    """Workloads that repel each other, as Compose services do, unless a group keeps them together."""

    def add(self, name, *volumes, group="pair", on="", annotations=None, **spec):
        placement = Placement(
            group=group,
            node_selector={"is": on} if on else {},
            spread_topology=SpreadTopology.NODE,
            workload_anti_affinity=(WorkloadTerm(labels={"project": "shop"}, weight=100),),
        )
        workload = build_workload(name, **{"command": ("run", "v1"), "replicas": 1, **spec})
        spec = replace(workload.spec, volumes=volumes, placement=placement)
        self.cluster.add_workload(
            replace(workload, spec=spec, labels={"project": "shop"}, annotations=annotations or {})
        )

    def update(self, name, *, placement=None, **fields):
        machine = self.cluster.machine
        record = machine.workloads["default", name].record
        spec = replace(record.spec, placement=replace(record.spec.placement, **(placement or {})), **fields)
        change = change_spec(machine, record, spec, self.now_ms)
        for put in change.puts:
            self.cluster.put(put.key, put.record)
        self.cluster.put(keys.workload("default", name), change.record)

    def start_separated(self, **volumes):
        """Start one workload on each node, and put the workloads in a group afterward."""
        for number, (name, mounts) in enumerate(volumes.items()):
            self.add(name, *mounts, group="", on=f"n{number}")
            self.go_on()
        for name in volumes:
            self.update(name, placement={"group": "pair", "node_selector": {}})

    def set_node(self, node_id, **spec):
        self.cluster.put(keys.node_spec(node_id), NodeSpec(**spec))

    def only_node(self, tasks):
        assert len(self.active()) == tasks
        (node_id,) = {task.desired.node_id for task in self.active()}
        return node_id

    def task_ids(self):
        return {task.id for task in self.active()}
