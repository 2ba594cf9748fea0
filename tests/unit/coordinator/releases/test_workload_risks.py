"""An apply, an edit, a restart and an image update fail with a risk that the request has not accepted."""

import json
from contextlib import asynccontextmanager

import pytest

from cloudless.coordinator.api.registry_images.handlers import ImageUpdateHandlers
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.workload_risks import RiskCheck
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.monitoring.problems.open_port_problems import find_open_port_problems
from cloudless.core.network.map.service_map_entry_builder import map_ports
from cloudless.errors import Conflict
from cloudless.rpc.v1 import edit_pb2, image_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.database_check_fixtures import LAYOUTS, run_database
from tests.unit.coordinator.releases.registry_images_fixtures import NEW, OLD, TAG, plain, resolve, service
from tests.unit.coordinator.releases.shop import SETTLE_S, mount

NEXT_TAG = "example.com/web:next"
PRIVATE = [{"host": "a.test", "allowFrom": ["10.0.0.0/8"]}]


@asynccontextmanager
async def run_checked(directory, monkeypatch):
    async with run_database(directory, monkeypatch) as shop:
        shop.parts.planner, resolver = RequestPlanner(), shop.parts.image_resolver
        shop.risks = RiskCheck(shop.parts)
        shop.workloads = WorkloadHandlers(shop.access, resolver=resolver, risks=shop.risks)
        shop.rollouts = RolloutHandlers(shop.access, resolver=resolver, risks=shop.risks)
        shop.images.registry[NEXT_TAG] = NEW
        yield shop


async def update_image(shop, **fields):
    request = image_pb2.UpdateImageRequest(namespace="shop", image=TAG, digest=NEW, **fields)
    return await ImageUpdateHandlers(shop.parts).UpdateImage(request, context())


async def edit_image(shop, **fields):
    request = edit_pb2.EditWorkloadRequest(namespace="shop", name="db", image=NEXT_TAG, **fields)
    return await EditHandlers(shop.parts).EditWorkload(request, context())


async def apply_image(shop, *, dry_run=False, **fields):
    manifest = service("db", image=NEXT_TAG, volumes=mount("data"))
    if dry_run:
        return await shop.risks.FindRisks(pb.FindRisksRequest(manifest=json.dumps(manifest)), context())
    return await shop.apply(manifest, **fields)


async def restart_after_pull(shop, *, dry_run=False, **fields):
    await resolve(shop, service("db", volumes=mount("data")), pull="always")
    target = {"namespace": "shop", "name": "db", "action": pb.ROLLOUT_ACTION_RESTART}
    if dry_run:
        return await EditHandlers(shop.parts).PlanRollout(edit_pb2.PlanRolloutRequest(**target), context())
    return await shop.rollouts.UpdateRollout(pb.UpdateRolloutRequest(**target, **fields), context())


CHANGES = [update_image, edit_image, apply_image, restart_after_pull]


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize(
    ("layout", "problem"), [(LAYOUTS[NEW], "cannot read the PostgreSQL 16 data"), (None, "cannot check whether image")]
)
@virtually
async def test_a_new_or_unknown_major_version_must_be_accepted(tmp_path, monkeypatch, change, layout, problem):
    monkeypatch.setitem(LAYOUTS, NEW, layout)
    async with run_checked(tmp_path, monkeypatch) as shop:
        (risk,) = (await change(shop, dry_run=True)).risks
        assert risk.kind == "database-version"
        assert problem in risk.problem
        with pytest.raises(Conflict, match=problem) as refusal:
            await change(shop, accepted_risks=["public-database"])
        assert "--accept database-version" in refusal.value.hint
        assert shop.get_record("db").spec.registry_digest == OLD
        await change(shop, accepted_risks=["database-version"])
        assert shop.get_record("db").spec.registry_digest == NEW


@pytest.mark.parametrize("change", CHANGES)
@virtually
async def test_a_minor_version_needs_no_acceptance(tmp_path, monkeypatch, change):
    monkeypatch.setitem(LAYOUTS, NEW, ImageLayout("16", "/data"))
    async with run_checked(tmp_path, monkeypatch) as shop:
        await change(shop)
        assert shop.get_record("db").spec.registry_digest == NEW


@virtually
async def test_an_unchanged_image_causes_no_query(tmp_path, monkeypatch):
    async with run_checked(tmp_path, monkeypatch) as shop:
        await shop.apply(service("db", volumes=mount("data"), env={"CHANGED": "yes"}))
        assert (shop.search.call_count, shop.images.registry_queries) == (0, [])


def with_port(port, ingress=(), **fields):
    return plain(ports=[{"name": "main", **port, **fields}], ingress=list(ingress))


def list_warnings(shop):
    return [problem.id for problem in find_open_port_problems(shop.view, lambda namespace: True)]


@pytest.mark.parametrize(
    ("port", "ingress", "kind", "warning"),
    [
        ({"containerPort": 6379, "publish": 6379}, [], "public-database", "database-public"),
        ({"containerPort": 6379, "hostPort": 6379}, [], "public-database", "database-public"),
        ({"containerPort": 80, "publish": 8000}, PRIVATE, "route-bypass", "restriction-bypassed"),
    ],
)
@virtually
async def test_an_open_port_is_a_warning_until_it_has_an_address(tmp_path, monkeypatch, port, ingress, kind, warning):
    async with run_checked(tmp_path, monkeypatch) as shop:
        await shop.set_level("0.15")
        with pytest.raises(Conflict, match=r"workload web.*`publishAddress: 0\.0\.0\.0`"):
            await shop.apply(with_port(port, ingress))
        assert ("shop", "web") not in shop.view.workloads
        await shop.apply(with_port(port, ingress), accepted_risks=[kind])
        await CLOCK.sleep(SETTLE_S)
        await shop.apply(with_port(port, ingress))
        assert list_warnings(shop) == [f"{warning}/shop/web"]
        before, tasks = shop.get_record("web"), set(shop.view.tasks)

        await shop.apply(with_port(port, ingress, publishAddress="0.0.0.0"))
        await CLOCK.sleep(SETTLE_S)
        after = shop.get_record("web")
        assert list_warnings(shop) == []
        assert (after.task_generation, set(shop.view.tasks)) == (before.task_generation, tasks)
        assert map_ports(after.spec) == map_ports(before.spec)


@pytest.mark.parametrize("key", ["publish", "hostPort"])
@virtually
async def test_the_intent_counts_but_is_not_stored_before_the_upgrade_is_finished(tmp_path, monkeypatch, key):
    async with run_checked(tmp_path, monkeypatch) as shop:
        await shop.set_level("0.14")
        await shop.apply(with_port({"containerPort": 6379, key: 6379}, publishAddress="0.0.0.0"))
        (result,) = (await shop.apply(with_port({"containerPort": 6379, key: 6379}))).results
        assert (result.action, list_warnings(shop)) == ("unchanged", [])
