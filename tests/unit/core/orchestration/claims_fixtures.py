"""The setup that `test_claims` shares with other test modules."""

from dataclasses import replace

from cloudless.core.model import Placement, Volume
from cloudless.core.orchestration import plan_workloads
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY
from tests.unit.core.orchestration.volumes_fixtures import DataStage


def claim(name, **more):
    return replace(Volume(name=name, mount_path=f"/{name}", persistent=True, claim=name), **more)


class Project(DataStage):
    """Plans all workloads in one round, as a leader does; what another change has overtaken is planned again."""

    def __init__(self):
        super().__init__()
        for number in range(3):
            self.cluster.add_node(f"n{number}", capacity=CAPACITY, agent_id=f"a{number}", labels={"is": f"n{number}"})

    def add(self, name, *volumes, replicas=1, on="", **spec):
        placement = Placement(node_selector={"is": on} if on else {})
        spec = {"command": ("run", "v1"), "volumes": volumes, "placement": placement, **spec}
        self.cluster.add_workload(build_workload(name, replicas=replicas, **spec))

    def plan(self):
        machine = self.cluster.machine
        for _ in range(20):
            result = plan_workloads(machine, list(machine.workloads), self.now_ms, self.term, self.away_s)
            if not result.plan.changes:
                return "\n".join(line for one in result.workloads for line in one.waiting)
            self.cluster.commit(result.plan.changes)
        raise AssertionError("does not come to rest")

    def nodes(self):
        return {task.desired.workload: task.desired.node_id for task in self.active()}
