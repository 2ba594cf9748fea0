"""Which tasks count as replaced on a dead node, and which connections an agent then resets or probes."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import Desired, NodeStatus, Reachability, TaskState
from cloudless.core.network.kernel.connection_resets import find_unreachable_targets, plan_resets
from cloudless.core.network.kernel.forwarding_rules import Target
from cloudless.core.network.kernel.host_network import Host
from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.core.network.map.service_map_entry_builder import derive_entry, list_affected_keys, list_keys
from cloudless.core.network.service_map import MappedService, MappedTask, ServiceMap
from tests.harness.builders import TestCluster, build_map, build_workload
from tests.unit.service_records import PORTS, desired, observed


class Cluster:
    """The task `old` on node n1, with a service map that is updated incrementally, as an agent's map is."""

    def __init__(self):
        self.records = TestCluster()
        for number in (1, 2):
            self.records.add_node(f"n{number}", address=f"192.0.2.{number}:1")
        self.records.add_workload(build_workload(ports=PORTS))
        self.assembly = MapAssembly()
        self._apply(list_keys(self.records.machine))
        self.put_task("old")

    def put(self, key, record):
        if record is None:
            self.records.delete(key)
        else:
            self.records.put(key, record)
        self._apply(list_affected_keys(self.records.machine, key))

    def put_task(self, task_id, report=None, **fields):
        self.put(keys.task_desired(task_id), desired(task_id, **fields))
        self.put(keys.task_observed(task_id), replace(observed(task_id), **(report or {})))

    def set_reachability(self, reachability):
        self.put(keys.node_status("n1"), NodeStatus(reachability=reachability))

    def list_replaced(self):
        replaced = self.assembly.build(1).replaced_tasks
        assert replaced == build_map(self.records.machine).replaced_tasks
        return [task.id for task in replaced]

    def _apply(self, entry_keys):
        for key in entry_keys:
            self.assembly.apply_entry(derive_entry(self.records.machine, key, "cloudless", {}))


@pytest.fixture
def cluster():
    return Cluster()


def test_a_task_is_replaced_once_a_ready_task_fills_its_slot_and_until_its_node_returns(cluster):
    cluster.set_reachability(Reachability.UNREACHABLE)
    cluster.put_task("other-replica", node_id="n2", slot=1)
    cluster.put_task("new", {"ready": False}, node_id="n2")
    assert cluster.list_replaced() == []
    cluster.put_task("new", node_id="n2")
    assert cluster.list_replaced() == ["old"]
    cluster.put_task("old", desired=Desired.STOPPED)
    assert cluster.list_replaced() == ["old"]
    cluster.set_reachability(Reachability.REACHABLE)
    assert cluster.list_replaced() == []


def test_a_task_that_stops_on_a_live_node_is_replaced_only_if_the_node_dies_first(cluster):
    cluster.put_task("new", node_id="n2")
    cluster.put_task("old", {"state": TaskState.STOPPING}, desired=Desired.STOPPED)
    assert cluster.list_replaced() == []
    assert not cluster.assembly.has_task("old")
    cluster.set_reachability(Reachability.UNREACHABLE)
    assert cluster.list_replaced() == ["old"]
    cluster.put_task("old", {"state": TaskState.STOPPED}, desired=Desired.STOPPED)
    assert cluster.list_replaced() == []


def test_a_task_of_an_older_template_replaces_nothing(cluster):
    cluster.put_task("old", task_generation=2)
    cluster.put_task("outdated", node_id="n2", task_generation=1)
    cluster.set_reachability(Reachability.UNREACHABLE)
    assert cluster.list_replaced() == []


def test_a_task_of_a_removed_node_is_replaced_until_its_record_is_deleted(cluster):
    cluster.put(keys.node_info("n1"), None)
    cluster.put_task("old", desired=Desired.STOPPED)
    assert cluster.list_replaced() == ["old"]
    cluster.put(keys.task_desired("old"), None)
    assert cluster.list_replaced() == []


TASK = MappedTask(id="old", node_id="far", host="192.0.2.2", ports={"db": 5432})
DOUBTFUL = replace(TASK, doubtful=True)
TARGET = {Target("192.0.2.2", 5432)}


def find_targets(*tasks, replaced=()):
    services = ServiceMap(services=(MappedService(namespace="n", name="s", tasks=tasks),), replaced_tasks=replaced)
    return find_unreachable_targets(services, Host(node_id="here"))


@pytest.mark.parametrize(
    ("before", "after", "reset", "probed"),
    [
        pytest.param(find_targets(TASK), find_targets(), set(), set(), id="graceful stop"),
        pytest.param(find_targets(TASK), find_targets(DOUBTFUL), set(), set(), id="outage"),
        pytest.param(find_targets(DOUBTFUL), find_targets(TASK), set(), TARGET, id="node returns"),
        pytest.param(find_targets(DOUBTFUL), find_targets(replaced=(TASK,)), TARGET, set(), id="replaced"),
        pytest.param(find_targets(), find_targets(DOUBTFUL, replaced=(TASK,)), set(), set(), id="may be kept"),
        pytest.param(find_targets(replaced=(TASK,)), find_targets(replaced=(TASK,)), set(), set(), id="only once"),
        pytest.param(
            find_targets(), find_targets(replace(TASK, id="new"), replaced=(TASK,)), set(), set(), id="address reused"
        ),
        pytest.param(
            find_targets(), find_targets(replaced=(replace(TASK, node_id="here"),)), set(), set(), id="local task"
        ),
    ],
)
def test_connections_are_reset_after_a_replacement_and_probed_after_an_outage(before, after, reset, probed):
    assert plan_resets(before, after) == (reset, probed)
