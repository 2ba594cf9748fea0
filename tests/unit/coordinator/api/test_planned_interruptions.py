"""A plan says whether an update interrupts a Compose service, and why."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.dry_run import ManifestChange, plan_manifests
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ServiceSpec, StartAfter, Volume
from cloudless.core.orchestration.revisions import change_spec
from cloudless.core.orchestration.start_first.interruptions import describe_hold
from cloudless.core.orchestration.start_first.memory_shortage import NO_MEMORY
from cloudless.core.orchestration.start_first.update_order import NO_CAPACITY
from cloudless.rpc.v1.usage_pb2 import NodeUsage
from cloudless.rpc.v1.workload_pb2 import PlanWorkloadRequest
from tests.harness.builders import build_workload
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.releases.data_shop import app
from tests.unit.coordinator.releases.shop import run_shop
from tests.unit.core.orchestration.rollouts import REF
from tests.unit.core.orchestration.update_order_fixtures import MOST_OF_A_NODE, PORTS, Site, route_to

HELD = f"{NO_CAPACITY}; requests to its routes wait for up to 30 s"


@pytest.mark.parametrize(
    ("spec", "version", "expected"),
    [
        ({}, "v2", (False, "")),
        ({"requests": MOST_OF_A_NODE}, "v2", (True, HELD)),
        ({"requests": MOST_OF_A_NODE}, "v1", (False, HELD)),
    ],
)
def test_only_a_service_whose_task_stops_first_is_interrupted(monkeypatch, spec, version, expected):
    monkeypatch.setattr("cloudless.coordinator.api.dry_run.may_see", lambda namespace: True)
    site = Site(**spec)
    site.put(labels={PROJECT_LABEL: "default"})
    view, updated = site.cluster.machine, replace(site.record.spec, command=("run", version))
    manifest = WorkloadManifest(namespace="default", name="web", spec=updated)
    change = ManifestChange(manifest, view.workloads[REF], change_spec(view, site.record, updated, 0), "changed")
    (planned,) = plan_manifests(view, [change], site.now_ms)
    assert (planned.interrupted, planned.interruption_reason) == expected


@pytest.mark.parametrize(
    ("volumes", "expected"),
    [
        (
            (Volume(name="data", mount_path="/data", host_path="/srv/data"),),
            "; requests to blog and shop wait for up to 30 s",
        ),
        ((), ""),
    ],
)
def test_the_sites_that_depend_on_a_database_are_named(volumes, expected):
    database = Site(service=ServiceSpec())
    (task,) = database.tasks()
    database.cluster.put(
        keys.task_desired(task.id), replace(task.desired, spec=replace(task.desired.spec, volumes=volumes))
    )
    routed = route_to("a")
    unheld = ServiceSpec(routes=(replace(routed.routes[0], hold_timeout_s=0),))
    for name, dependency, service in [
        ("api", "web", ServiceSpec()),
        ("blog", "web", routed),
        ("shop", "api", routed),
        ("live", "web", unheld),
        ("docs", "other", routed),
    ]:
        after = (StartAfter(workload=dependency),)
        database.cluster.add_workload(build_workload(name=name, replicas=1, ports=PORTS, service=service, after=after))
    assert describe_hold(database.cluster.machine, database.record) == expected


@virtually
async def test_a_plan_measures_whether_the_node_has_memory_for_both_tasks(tmp_path):
    async def collect(node_ids):
        tasks = [{"task_id": task_id, "unreclaimable_memory_bytes": 600 << 20} for task_id in shop.view.tasks]
        return {node_id: NodeUsage(node_id=node_id, spare_memory_bytes=100 << 20, tasks=tasks) for node_id in node_ids}

    async with run_shop(tmp_path) as shop:
        settings = {"claim": "", "rollout": {"preferStartFirst": True}}
        await shop.up(app(**settings))
        handlers = WorkloadHandlers(shop.access, usage=SimpleNamespace(collect=collect))
        request = PlanWorkloadRequest(manifest=json.dumps(app(version=2, **settings)))
        (planned,) = (await handlers.PlanWorkload(request, context())).workloads
        assert planned.interrupted
        assert planned.interruption_reason == (
            f"{NO_MEMORY} (the old task uses 629.1 MB, and node n1 can spare 104.9 MB); requests to its routes wait "
            "for up to 30 s"
        )
