"""An all-clear is sent only if the fault is known to have ended."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import NotificationStatus, NotifiedProblem
from cloudless.core.monitoring.cluster_problem import WARNING
from cloudless.core.monitoring.notifications.destinations import status_of
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.monitoring.notifications.cluster import notifying
from tests.unit.core.monitoring.notifications.planner_fixtures import CRASH, FAILING, Destination, labels, problem


@pytest.mark.parametrize(
    ("fault", "mask"),
    [
        (CRASH, problem("rule-failed", "")),
        (problem("coordinator-disk-low", "h1"), problem("coordinator-down", "h1")),
        (problem("etcd-restarting", "h1"), problem("coordinator-down", "h1")),
    ],
)
def test_a_fault_is_not_resolved_while_it_cannot_be_detected(fault, mask):
    ops = Destination()
    ops.run(200, fault)
    assert ops.run(600, mask) == [f"Error: {mask.message}"]
    assert ops.run(200, fault) == [f"Resolved: {mask.message}"]


def test_a_warning_about_an_unused_port_hides_no_failure_or_all_clear_of_its_workload():
    ops, unused = Destination(), problem("route-port-closed", "shop/web", WARNING, workloads=["shop/web"])
    for stage in ([unused], [FAILING], [unused], [CRASH, replace(unused, causes=(CRASH.id,))], [unused]):
        ops.run(700, *stage)
    assert labels(ops) == ["Warning", "Critical", "Resolved", "Error", "Resolved"]


@pytest.mark.parametrize(("voters", "titles"), [({"h1"}, []), ({"h1", "h2", "h3"}, ["Resolved: 1 voter"])])
@virtually
async def test_the_upgrade_of_a_single_server_does_not_resolve_its_lack_of_voters(tmp_path, voters, titles):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.observe(leader_id="h1", voters=frozenset(voters))
        sent = NotifiedProblem(key="few-voters/", severity=WARNING, summary="1 voter")
        await cluster.service.cluster.put(keys.notification_status("ops"), NotificationStatus(problems=(sent,)))
        await cluster.settle()
        assert cluster.received["ops"] == titles


@virtually
async def test_a_new_leader_counts_downtime_before_it_may_send(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        store = cluster.service.cluster
        view = store.replica.machine
        sent = NotifiedProblem(key="node-offline/h3", severity="error")
        await store.put(keys.notification_status("ops"), NotificationStatus(problems=(sent,)))
        cluster.shop.add("pinned", on="h3")
        cluster.shop.cut_power("h3")
        cluster.observe(leader_id="h2")
        await CLOCK.sleep(20)
        (incident,) = status_of(view, "ops").problems
        assert (bool(incident.down_since_ms), cluster.received["ops"]) == (True, [])
