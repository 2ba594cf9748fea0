"""What the service map says of a state, and for how long a task may drain."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    Desired,
    NodeNetwork,
    Port,
    Rollout,
    RolloutRecord,
    RolloutStrategy,
    ServicePort,
    ServiceSpec,
    TaskState,
)
from cloudless.core.network.map.local_task_endpoints import find_drain_s
from cloudless.core.network.map.service_map_entry_builder import map_ports
from cloudless.core.network.map.task_entries import find_host
from cloudless.core.tasks.disconnect_timeout import find_limits
from tests.harness.builders import TestCluster, build_map, build_spec, build_task_template, build_workload
from tests.unit.service_records import HOST, PORTS, desired, local, observed


@pytest.fixture
def cluster():
    made = TestCluster()
    made.add_node("n1", address=f"{HOST}:1")
    made.add_workload(build_workload(ports=PORTS))
    add_task(made, "old")
    return made


def add_task(cluster, task_id, **fields):
    cluster.put(keys.task_desired(task_id), desired(task_id, **fields))
    cluster.put(keys.task_observed(task_id), observed(task_id))


def tasks(cluster):
    return {task.id: task for task in build_map(cluster.machine).services[0].tasks}


@pytest.mark.parametrize("fields", [{"desired": Desired.STOPPED}, {"restart_attempt": 1}, {"workload_uid": "former"}])
def test_a_task_that_is_to_end_is_no_endpoint(cluster, fields):
    add_task(cluster, "other", **fields)
    assert list(tasks(cluster)) == ["old"]


def test_tasks_are_doubtful_when_their_node_is_silent_but_not_when_its_agent_restarts(cluster):
    cluster.add_node("n1", address=f"{HOST}:1", restarting=True)
    assert not tasks(cluster)["old"].doubtful
    cluster.set_reachable("n1", False)
    assert tasks(cluster)["old"].doubtful


@pytest.mark.parametrize("stable", [0, 1])
@pytest.mark.parametrize(
    ("strategy", "promoted", "serving"),
    [("BLUE_GREEN", False, ["old"]), ("BLUE_GREEN", True, ["new", "old"]), ("CANARY", False, ["new", "old"])],
)
def test_green_tasks_wait_for_promotion_while_a_blue_one_serves(cluster, stable, strategy, promoted, serving):
    cluster.add_workload(build_workload(ports=PORTS, rollout=Rollout(strategy=RolloutStrategy(strategy))))
    notes = RolloutRecord(namespace="default", workload="web", workload_uid="uid-1", rollout=2, generation=2)
    cluster.put(keys.rollout("default", "web"), replace(notes, stable_generation=stable, promoted=promoted))
    add_task(cluster, "new", task_generation=2)
    assert list(tasks(cluster)) == serving
    cluster.report("old", TaskState.RUNNING, ready=False)
    assert list(tasks(cluster)) == ["new"]


def test_old_tasks_serve_a_port_that_was_renamed(cluster):
    cluster.update_workload(ports=(replace(PORTS[0], name="web"),))
    assert tasks(cluster)["old"].ports == {"web": 20000}


def test_a_number_leads_to_one_port():
    ports = (Port(name="a", container_port=80, host_port=81), Port(name="b", container_port=90, host_port=90))
    spec = build_spec(ports=ports, service=ServiceSpec(ports=(ServicePort(name="b", port=80),)))
    assert [port.numbers for port in map_ports(spec)] == [(81,), (80, 90)]


@pytest.mark.parametrize(
    "text", ["", "0.0.0.0", "[::]", "224.0.0.1", "10.0.0.0/8", "a b", "a\n", "{env.X}", "fe80::1%};", "1.2.3"]
)
def test_what_names_no_machine_is_no_host(text):
    assert find_host(text) == ""


def test_ports_that_cannot_be_are_left_out(cluster):
    cluster.report("old", TaskState.RUNNING, ports={"http": 70000, "undeclared": 22})
    assert tasks(cluster)["old"].ports == {}


def test_coordinators_and_further_addresses_of_nodes_are_trusted(cluster):
    cluster.add_node("n1", address=f"{HOST}:1", network=NodeNetwork(addresses=("192.0.2.7", "0.0.0.0/0")))
    assert build_map(cluster.machine, coordinators={"c1": "[fd00::1]:1", "c2": ""}).trusted == ("192.0.2.7", "fd00::1")


def test_only_what_was_an_endpoint_drains():
    assert find_drain_s(local("t"), 100) == find_drain_s(local("t", ready=False, ready_since_ms=5), 0) == 5
    for fields in ({"ports": {}}, {"ready": False}, {"started_at_ms": 0}, {"desired": desired("t", given_up=True)}):
        assert find_drain_s(local("t", **fields), 0) == 0


def test_a_drain_ends_by_stop_after_even_if_the_agent_dies():
    bounded = desired("t", spec=build_task_template(ports=PORTS, stop_after_s=10), desired=Desired.STOPPED)
    task = local("t", desired=bounded, state=TaskState.STOPPING)
    assert [find_drain_s(task, silent_s) for silent_s in (0, 8, float("inf"))] == [5, 2, 0]
    assert find_drain_s(replace(task, unhealthy="no coordinator was reached"), 0) == 0
    assert [limit.task_id for limit in find_limits([task])] == ["t"]
