"""Plans describe the restore point that a release would get."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.compose_plan import restore_point
from cloudless.coordinator.api.workloads import render_manifest
from cloudless.coordinator.workers.manifest_cache import parse_inline
from cloudless.core import keys
from cloudless.core.model import HeldVolume, VolumeRecord
from cloudless.errors import InsufficientDiskSpace
from cloudless.rpc.v1.compose_pb2 import PlanRestorePointRequest
from tests.harness.builders import build_node
from tests.unit.coordinator.identity.serving import context

FILE = "services: {web: {image: 'web:1', volumes: ['data:/data', 'media:/media']}}\nvolumes: {data: {}, media: {}}"
UPDATED = FILE.replace("web:1", "web:2")


class Storage:
    """The volume `media` is too large to copy."""

    error = None

    async def copy(self, disk, orders, *, dry_run=False):
        assert dry_run
        if self.error:
            raise self.error
        return [replace(order.snapshot, is_omitted=order.snapshot.volume_id == "media") for order in orders]


@pytest.fixture
async def storage(shop, monkeypatch):
    storage = Storage()
    monkeypatch.setattr(restore_point, "AgentStandbyStorage", lambda *_: storage)
    assert not (await shop.plan(FILE)).plan.services[0].plan.restore_point
    await shop.deploy(FILE)
    held = tuple(HeldVolume(id=name, namespace="shop", name=name) for name in ("data", "media"))
    node = replace(build_node("n1"), executors=("docker",), volumes=held)
    await shop.put(keys.node_info("n1"), node)
    for name in ("data", "media"):
        record = VolumeRecord(namespace="shop", name=name, id=name, node_id="n1", agent_id=node.agent_id)
        await shop.put(keys.volume("shop", name), record)
    return storage


async def plan_point(shop, **fields):
    parts = SimpleNamespace(access=shop.service.access, dialer=None, read_manifests=parse_inline)
    request = PlanRestorePointRequest(manifest=render_manifest(shop["web"]), **fields)
    return await restore_point.RestorePointHandler(parts, shop.workloads).PlanRestorePoint(request, context())


async def test_a_new_image_gets_a_point_without_the_large_folder(shop, storage):
    note = "the release gets a restore point of volume data; left out as too large to copy: volume media"
    assert (await shop.plan(UPDATED)).plan.services[0].plan.restore_point == note
    assert (await shop.edit("web", image="web:2", dry_run=True)).plan.restore_point == note
    assert not (await shop.plan(FILE)).plan.services[0].plan.restore_point


async def test_an_image_that_is_not_built_yet_only_may_need_a_point(shop, storage):
    assert not (await plan_point(shop)).note
    assert (await plan_point(shop, built_workloads=["web"])).note.startswith("if an image changes, the release gets")


async def test_the_warning_says_whether_the_release_would_start(shop, storage):
    storage.error = InsufficientDiskSpace("it does not fit")
    warning = (await shop.plan(UPDATED)).plan.warnings[-1]
    assert "the release would not start" in warning
    assert "requireSnapshot: false" in warning
    assert (
        "gets no restore point: volume data: it does not fit"
        in (await plan_point(shop, built_workloads=["web"])).warning
    )
