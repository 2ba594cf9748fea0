"""The defaults of Compose services in the service map, and connections to tasks that are not ready."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import NAME_ANNOTATION, ONE_OFF_ANNOTATION, PROJECT_LABEL, SERVICE_ANNOTATION
from cloudless.core.model import Desired, Probe, ProbeKind, ServiceSpec, TaskState
from cloudless.core.network.internal_dns.domains import upstream_name
from cloudless.core.network.internal_dns.record_table import build_table
from cloudless.core.network.kernel.forwarding_rules import Target, plan_forwards
from cloudless.core.network.kernel.host_network import Host
from cloudless.core.network.map.compose_defaults import resolve_names
from cloudless.core.network.map.local_task_endpoints import derive_local_entry
from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.core.network.map.service_map_entry_builder import derive_entry
from cloudless.core.tasks.state_machine import INTERRUPTED
from tests.harness.builders import TestCluster, build_map, build_task_template, build_workload
from tests.mock_resolver import map_of, service
from tests.unit.service_records import HOST, PORTS, desired, local, observed

PROBED = build_task_template(ports=PORTS, readiness_probe=Probe(kind=ProbeKind.EXEC, command=("true",)))
COMPOSE = {PROJECT_LABEL: "default"}


def build_cluster(labels=COMPOSE, setting=None):
    cluster = TestCluster()
    for node in ("n1", "n2"):
        cluster.add_node(node, address=f"{HOST}:1")
    workload = build_workload(ports=PORTS, service=ServiceSpec(traffic_before_ready=setting))
    cluster.add_workload(replace(workload, labels=labels))
    put_task(cluster, "starting", ready=False)
    return cluster


def put_task(cluster, task_id, *, node_id="n1", wanted=Desired.RUNNING, **status):
    cluster.put(keys.task_desired(task_id), desired(task_id, spec=PROBED, node_id=node_id, desired=wanted))
    cluster.put(keys.task_observed(task_id), observed(task_id, node_id=node_id, **status))


def list_backends(cluster):
    return [task.id for task in build_map(cluster.machine).services[0].backends]


@pytest.mark.parametrize(
    ("labels", "setting", "expected"),
    [(COMPOSE, None, ["starting"]), (COMPOSE, False, []), ({}, None, []), ({}, True, ["starting"])],
)
def test_only_a_compose_service_accepts_connections_before_it_is_ready_by_default(labels, setting, expected):
    assert list_backends(build_cluster(labels, setting)) == expected


def test_an_unready_task_gets_no_connections_while_a_ready_task_is_reachable():
    cluster = build_cluster()
    put_task(cluster, "ready", node_id="n2", ready=True)
    assert list_backends(cluster) == ["ready"]
    cluster.set_reachable("n2", False)
    assert list_backends(cluster) == ["starting"]
    cluster.set_reachable("n1", False)
    assert list_backends(cluster) == ["ready"]


@pytest.mark.parametrize("change", [{"wanted": Desired.STOPPED}, {"state": TaskState.STOPPING}])
def test_a_stopping_task_gets_no_connections(change):
    cluster = build_cluster()
    put_task(cluster, "starting", ready=False, **change)
    assert list_backends(cluster) == []


def test_an_agent_derives_the_same_entry_for_an_unready_task():
    entry = derive_entry(build_cluster().machine, "task/starting", "cloudless", {})
    assert entry == derive_local_entry(local("starting", desired=desired("starting", spec=PROBED), ready=False), HOST)
    assert (entry.task, entry.unready_task.id) == (None, "starting")


def test_an_interrupted_task_does_not_wait_for_the_removal_of_its_unready_entry():
    assembly, cluster = MapAssembly(), build_cluster()
    put_task(cluster, "ready", ready=True)
    for task_id in ("starting", "ready"):
        assembly.apply_entry(derive_entry(cluster.machine, f"task/{task_id}", "cloudless", {}))
    assert (assembly.has_task("starting"), assembly.has_task("ready")) == (False, True)
    interrupted = local("starting", desired=desired("starting", spec=PROBED), ready=False, unhealthy=INTERRUPTED)
    assert derive_local_entry(interrupted, HOST).gone


def test_the_service_address_reaches_an_unready_task_but_the_proxy_does_not():
    services = map_of(replace(service(), tasks=(), unready_tasks=service().tasks))
    (forward,) = plan_forwards(services, Host(node_id="n2", address="10.0.0.2"), ())
    assert forward.targets == (Target("10.0.0.1", 20000),)
    assert build_table(services, "n2", {}).names[upstream_name("cloudless", "shop", "db", "sql")] == ()


def test_a_compose_service_has_a_default_container_name_for_each_replica():
    annotations = {NAME_ANNOTATION: "my_shop", SERVICE_ANNOTATION: "Web_App"}
    workload = replace(build_workload(replicas=2), labels=COMPOSE, annotations=annotations)
    assert resolve_names(workload).containers == ("my_shop-web_app-1", "my_shop-web_app-2")
    assert resolve_names(replace(workload, labels={})).containers == ()
    assert resolve_names(replace(workload, annotations={ONE_OFF_ANNOTATION: "true"})).containers == ()


@pytest.mark.parametrize("annotation", [NAME_ANNOTATION, SERVICE_ANNOTATION])
@pytest.mark.parametrize("value", ["x" * 4000, "two words"], ids=["long", "space"])
def test_an_annotation_that_is_not_a_name_does_not_enter_the_service_map(annotation, value):
    workload = replace(build_workload(replicas=2), labels=COMPOSE, annotations={annotation: value})
    assert resolve_names(workload).containers == (f"default-{workload.name}-1", f"default-{workload.name}-2")
