"""The setup that `test_update_order` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import (
    Port,
    Resources,
    RestartCondition,
    RestartPolicy,
    Rollout,
    Route,
    ServiceSpec,
    TaskState,
)
from cloudless.core.orchestration.start_first.interruptions import predict_interruption
from cloudless.core.scheduling import FreeCapacity
from tests.harness.builders import build_map, build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, REF, Stage

PREFERRED = Rollout(max_surge=0, max_unavailable=1, prefer_start_first=True)
PORTS = (Port(name="a", container_port=8000), Port(name="b", container_port=9000))
MOST_OF_A_NODE = Resources(15_000, 64)


def route_to(port):
    return ServiceSpec(routes=(Route(hosts=("example.com",), port=port),))


class Site(Stage):
    """A routed workload on one node that is never restarted."""

    def __init__(self, **spec):
        super().__init__()
        self.cluster.add_node("n0", capacity=CAPACITY)
        defaults = {
            "replicas": 1,
            "command": ("run", "v1"),
            "rollout": replace(PREFERRED, min_ready_s=5.0),
            "restart_policy": RestartPolicy(condition=RestartCondition.NEVER),
            "ports": PORTS,
            "service": route_to("a"),
        }
        self.cluster.add_workload(build_workload(**defaults | spec))
        self.monitor()

    def monitor(self):
        self.go_on()
        self.pass_s(5)
        self.go_on()

    def find(self, version):
        return next(task for task in self.tasks() if task.active and task.desired.spec.command[-1] == version)

    def store(self, change, **fields):
        for put in change.puts:
            self.cluster.put(put.key, put.record)
        self.cluster.put(keys.workload(*REF), replace(change.record, **fields))

    def list_upstreams(self):
        """Return the host ports that the route reaches: 1001 is port `a` of v1, and 2002 is port `b` of v2."""
        for task in self.tasks():
            if task.state is TaskState.RUNNING:
                first = 1000 * int(task.desired.spec.command[-1][1]) + 1
                report = replace(task.observed, host="10.0.0.1", ports={"a": first, "b": first + 1})
                self.cluster.put(keys.task_observed(task.id), report)
        (service,) = build_map(self.cluster.machine).services
        return sorted(task.find_route_port(service.routes[0].port) for task in service.tasks)

    def predict(self):
        return predict_interruption(self.cluster.machine, self.record, FreeCapacity(self.cluster.machine, {}))
