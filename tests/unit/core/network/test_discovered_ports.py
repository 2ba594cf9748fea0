"""Which of a container's ports count, for how long, and what the service map makes of them."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    ContainerSettings,
    ExecutorKind,
    Instance,
    Port,
    PortProtocol,
    TaskSpec,
    TaskState,
)
from cloudless.core.network.internal_dns.record_table import build_table
from cloudless.core.network.map.local_task_endpoints import find_drain_s
from cloudless.core.network.service_addresses import plan_addresses
from cloudless.core.tasks.discovered_ports import PORTS_MAX, build_discovered, plan_new_ports
from cloudless.core.tasks.state_machine import step
from cloudless.core.tasks.state_machine_types import Adopted, Discovered, Exited, LocalTask, Moment
from tests.harness.builders import TestCluster, build_map, build_workload
from tests.unit.service_records import HOST, desired, observed

TCP, UDP = PortProtocol.TCP, PortProtocol.UDP
DISCOVERING = {"executor": ExecutorKind.DOCKER, "image": "db", "container": ContainerSettings(discover_ports=True)}
SQL = Port(name="sql", container_port=5432)
NOW = Moment(1.0, 1)


def running(numbers=None, **spec):
    wanted = replace(desired("one"), spec=TaskSpec(**DISCOVERING | spec))
    return LocalTask(desired=wanted, state=TaskState.RUNNING, attempt=1, started_at_ms=1, ports=numbers or {})


def plan(task, *listening):
    new, _ = plan_new_ports(task, [build_discovered(*one) for one in listening])
    return [port.name for port in new]


def test_what_is_declared_or_known_or_a_clients_is_not_new():
    task = running({"sql": 20001, "80/tcp": 20002}, ports=(SQL,))
    listening = (TCP, 5432), (UDP, 5432), (TCP, 80), (TCP, 50051), (UDP, 40000)
    assert plan(task, *listening) == ["5432/udp", "50051/tcp"]
    wide = ContainerSettings(discover_ports=True, sysctls={"net.ipv4.ip_local_port_range": "1024 65535"})
    assert plan(running(container=wide), (UDP, 53), (UDP, 2000)) == ["53/udp"]


def test_passing_ports_are_bounded_and_leave_room_for_a_servers():
    task = running({f"{40000 + n}/tcp": 20000 + n for n in range(PORTS_MAX)})
    assert plan(task, (TCP, 50000), (TCP, 21)) == ["21/tcp"]
    assert len(plan(running(), *((TCP, number) for number in range(1, 1000)))) == PORTS_MAX


def test_a_port_stays_for_its_attempt_and_is_drained():
    task, _ = step(running(), Discovered(1, {"80/tcp": 20001}), NOW)
    assert find_drain_s(task, 0) > 0
    for event in (Discovered(1, {"80/tcp": 20002}), Discovered(2, {"81/tcp": 20003})):
        assert step(task, event, NOW) == (task, ())
    found = Instance(task_id="one", attempt=1, running=True)
    assert step(task, Adopted(found), NOW)[0].ports == {"80/tcp": 20001}
    assert step(task, Adopted(replace(found, attempt=2)), NOW)[0].ports == {}
    assert step(task, Exited(replace(found, running=False)), NOW)[0].ports == {}


def cluster_of(declared, *tasks):
    cluster = TestCluster()
    cluster.add_node("n1", address=f"{HOST}:1")
    cluster.add_workload(build_workload(ports=declared, **DISCOVERING))
    for number, (ports, numbers) in enumerate(tasks):
        name = f"t{number}"
        cluster.put(keys.task_desired(name), replace(desired(name), spec=TaskSpec(ports=ports, **DISCOVERING)))
        cluster.put(keys.task_observed(name), replace(observed(name), ports=numbers))
    return cluster


def targets(cluster):
    (service,) = build_map(cluster.machine).services
    return {port.numbers: [task.ports.get(port.name) for task in service.tasks] for port in service.ports}


def test_the_map_has_what_any_task_has_discovered_and_nothing_that_is_no_port():
    nonsense = {"0/tcp": 1, "70000/tcp": 2, "1/sctp": 3, "82/tcp": 70000}
    cluster = cluster_of((), ((), {"80/tcp": 20001, **nonsense}), ((), {"80/tcp": 20002, "53/udp": 20003}))
    assert targets(cluster) == {(80,): [20001, 20002], (53,): [None, 20003]}


def test_a_rollout_that_declares_a_port_or_ceases_to_uses_old_and_new_tasks():
    for declared in ((), (SQL,)):
        cluster = cluster_of(declared, ((), {"5432/tcp": 20001}), ((SQL,), {"sql": 20002}))
        assert targets(cluster) == {(5432,): [20001, 20002]}


def test_it_gets_an_address_without_any_port_and_no_host_answers_in_its_place():
    cluster = cluster_of((), ((), {}))
    assert build_table(build_map(cluster.machine), "n1", {}).names["web.default.cloudless"] == ()
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.14"))
    assert len(plan_addresses(cluster.machine, 1).changes) == 1
