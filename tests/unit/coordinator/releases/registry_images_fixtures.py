"""The setup that `test_registry_images` shares with other test modules."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

from cloudless.coordinator.api.registry_images.adopter import DigestAdopter
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.releases.images import ImageHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.controllers.image_digests import ImageDigestController
from cloudless.coordinator.workers.manifest_cache import parse_inline
from cloudless.core import keys
from cloudless.core.model.node import ARCH_LABEL
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.builders import build_node
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.fake_nodes import FakeNodeImages
from tests.unit.coordinator.releases.shop import SETTLE_S, build_manifest, run_shop

TAG = "example.com/web:stable"
OLD, NEW, NEWEST = (f"sha256:{digit * 64}" for digit in "123")


def service(name="web", annotations=(), **spec):
    manifest = build_manifest(name, **{"image": TAG, **spec})
    manifest["metadata"]["annotations"].update(annotations)
    return manifest


def plain(**spec):
    return {**service(**spec), "metadata": {"name": "web", "namespace": "shop"}}


async def set_features(shop, features):
    node = build_node("n1", agent_id="a1", labels={ARCH_LABEL: "x86_64"}, capabilities=tuple(features))
    await shop.put(keys.node_info("n1"), node)


@asynccontextmanager
async def run_unpinned(directory):
    """Run a cluster that stores services without registry digests, until the test enters `pinning`."""
    async with run_shop(directory) as shop:
        await set_features(shop, ())
        shop.images = FakeNodeImages({TAG: OLD})
        yield shop


@asynccontextmanager
async def pinning(shop):
    """Resolve the tags of new deployments, and adopt the digests of running tasks."""
    resolver = ImageResolver(shop.access, shop.images)
    shop.parts = SimpleNamespace(access=shop.access, read_manifests=parse_inline, planner=None, image_resolver=resolver)
    shop.workloads = WorkloadHandlers(shop.access, resolver=resolver)
    shop.rollouts = RolloutHandlers(shop.access, resolver=resolver)
    adopter = DigestAdopter(shop.cluster.replica, shop.cluster.committer, shop.images, CLOCK)
    controller = ImageDigestController(shop.cluster.replica, CLOCK, lambda _: adopter)
    async with running(controller.run(1, shop.cluster.committer)):
        yield


@asynccontextmanager
async def run_cluster(directory):
    async with run_unpinned(directory) as shop, pinning(shop):
        yield shop


async def resolve(shop, *manifests, pull="policy"):
    request = pb.ResolveImagesRequest(manifest="\n---\n".join(map(json.dumps, manifests)), pull=pull)
    return await ImageHandlers(shop.parts).ResolveImages(request, context())


async def up(shop, *manifests, pull="policy"):
    resolved = await resolve(shop, *manifests, pull=pull)
    assert not resolved.errors
    response = await shop.apply(*manifests, compose=pb.ComposeStartup(), images=resolved.images)
    await CLOCK.sleep(SETTLE_S)
    return response


async def restart(shop):
    request = pb.UpdateRolloutRequest(namespace="shop", name="web", action=pb.ROLLOUT_ACTION_RESTART, keep_files=True)
    response = await shop.rollouts.UpdateRollout(request, context())
    await CLOCK.sleep(SETTLE_S)
    return response


def list_running(shop):
    return sorted(task.desired.spec.registry_digest for task in shop.view.tasks.values() if task.active)
