"""Each caller gets all problems that concern it, and no names from namespaces that it may not see."""

from dataclasses import replace

import pytest

from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.monitoring.problems.messages import to_messages
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import NodeNetwork, Resources, Role, WorkloadMode
from cloudless.core.model.node_condition import DISK_PRESSURE, SHUTTING_DOWN
from cloudless.core.monitoring.doctor.finding import Severity
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX
from cloudless.core.monitoring.problems.problem_list import select_for_namespace, select_for_workload
from cloudless.rpc.v1 import node_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.scheduler_fixtures import CONTEXT, build_access
from tests.unit.coordinator.leading import CLOCK, leading
from tests.unit.core.monitoring.problems.shop import Shop


def test_a_problem_of_a_crowded_node_is_selected_for_each_of_its_workloads():
    shop = Shop()
    for number in range(OBJECTS_MAX):
        shop.add(f"app{number}", "blog", on="h2", requests=Resources(1, 1))
    shop.set_condition("h2", DISK_PRESSURE, "the disk is full")
    problems = list(shop.problems().values())
    for selected in (select_for_workload(problems, "shop", "redis"), select_for_namespace(problems, "shop")):
        (message,) = to_messages(selected)
        assert (message.id, len(message.workloads)) == ("disk-pressure/h2", OBJECTS_MAX)
        assert "shop/redis" in message.workloads


def test_a_per_node_workload_that_does_not_fit_on_one_node_is_a_problem():
    shop = Shop()
    shop.cluster.add_node("small", agent_id="disk-small", capacity=Resources(10, 10))
    shop.add("exporter", mode=WorkloadMode.PER_NODE, requests=Resources(20, 20))
    assert list(shop.problems()) == ["workload-unplaced/shop/exporter"]


@pytest.mark.parametrize(
    ("health_problems", "kind"),
    [({"h3": "has no working etcd member"}, "coordinator-unhealthy"), ({}, "coordinator-down")],
)
def test_a_full_disk_is_listed_first_as_the_cause_of_a_failed_coordinator(health_problems, kind):
    shop = Shop()
    shop.observed = replace(shop.observed, responding=frozenset({"h1", "h2"}), health_problems=health_problems)
    shop.set_condition("h3", DISK_PRESSURE, "the disk is full")
    disk, coordinator = shop.problems().values()
    assert (disk.id, coordinator.id, coordinator.causes) == ("disk-pressure/h3", f"{kind}/h3", (disk.id,))
    assert coordinator.fix.startswith("First free up disk space on h3")
    shop.set_condition("h3", DISK_PRESSURE, "the disk is almost full", warning=True)
    assert shop.problems()[coordinator.id].causes == ()


def test_the_doctor_rates_a_host_that_shuts_down_like_an_offline_host():
    shop = Shop()
    shop.set_condition("h3", SHUTTING_DOWN, "the host is rebooting")
    (finding,) = merge_problems(list(shop.problems().values()), [])
    assert (finding.code, finding.severity) == ("nodes-offline", Severity.WARNING)


@virtually
async def test_network_faults_name_other_namespaces_only_to_unrestricted_users():
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.replica.linearize(timeout_s=1)
        network = NodeNetwork(port_faults={"5432/tcp": "cannot forward the published port to service payroll/db"})
        network = replace(network, http_port=80, proxy_fault="Caddy rejected payroll.test", names_fault="payroll-a1")
        await cluster.put(keys.node_info("n1"), replace(cluster.replica.machine.nodes["n1"].info, network=network))
        await cluster.replica.linearize(timeout_s=1)
        monitor = ProblemMonitor(cluster.replica, CLOCK)
        nodes = NodeHandlers(build_access(cluster), lambda _: None, monitor)
        for namespaces in ((), ("shop",)):
            set_current_caller(AuthenticatedCaller(Caller("ann", Role.VIEWER, namespaces), None))
            node = (await nodes.GetNode(node_pb2.GetNodeRequest(node_id="n1"), CONTEXT)).node
            for text in map(str, (monitor.list_visible(), node.cluster_problems, node.info)):
                assert ("5432/tcp" in text, "payroll" in text) == (True, not namespaces)
