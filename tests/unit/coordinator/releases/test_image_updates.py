"""Checks for image updates are truthful and rate-limited, and an update is an ordinary release."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from cloudless.coordinator.api.compose_deploy.project_store import is_outdated
from cloudless.coordinator.api.registry_images import handlers
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.core import keys
from cloudless.core.compose.self_contained.stored_source import StoredSource
from cloudless.core.model import RegistryLogin, SecretVersion
from cloudless.core.registry_images.deployed_images import ROLLED_BACK_NOTE
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import image_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.registry_images_fixtures import (
    NEW,
    NEWEST,
    OLD,
    TAG,
    list_running,
    plain,
    restart,
    run_cluster,
    service,
    up,
)
from tests.unit.coordinator.releases.shop import JOB, SETTLE_S

IN_BLOG = {**plain(), "metadata": {"name": "web", "namespace": "blog"}}


@asynccontextmanager
async def run_outdated(directory, *manifests):
    async with run_cluster(directory) as shop:
        shop.parts.planner = RequestPlanner()
        shop.updates = handlers.ImageUpdateHandlers(shop.parts)
        await up(shop, *manifests, pull="always")
        shop.images.registry[TAG] = NEW
        yield shop


async def check(shop, **fields):
    return (await shop.updates.ListDeployedImages(pb.ListDeployedImagesRequest(**fields), context())).images


async def update(shop, image=TAG, **fields):
    response = await shop.updates.UpdateImage(pb.UpdateImageRequest(namespace="shop", image=image, **fields), context())
    await CLOCK.sleep(SETTLE_S)
    return response


@virtually
async def test_only_pinned_tags_are_checked_and_nothing_is_written(tmp_path):
    async with run_outdated(tmp_path, service(), service("worker")) as shop:
        await shop.push("a" * 64)
        await shop.apply({**IN_BLOG, "spec": plain(imagePullPolicy="ALWAYS")["spec"]})
        fixed, local = service("fixed", image=f"{TAG}@{OLD}"), service("local", imagePullPolicy="NEVER")
        await shop.up(fixed, local, service("pushed", image="app:1"))
        await shop.push("b" * 64)
        revision = shop.view.revision
        images = {image.state: image for image in await check(shop)}
        assert {state: image.workloads for state, image in images.items()} == {
            "outdated": ["web", "worker"],
            "unpinned": ["web"],
            "fixed": ["fixed"],
            "pushed": ["pushed"],
            "local": ["local"],
        }
        assert "a newer version was pushed" in images["pushed"].notes[0]
        assert (shop.images.head_queries, shop.view.revision) == ([TAG], revision)


@virtually
async def test_namespaces_share_a_lookup_only_if_they_share_the_login(tmp_path):
    async with run_outdated(tmp_path, service()) as shop:
        await shop.apply(IN_BLOG)
        assert [image.state for image in await check(shop)] == ["outdated", "current"]
        assert shop.images.head_queries == [TAG]
        login = RegistryLogin(
            namespace="blog", registry="example.com", password=SecretVersion(number=1, sealed=b"x", sealed_with="key")
        )
        await shop.put(keys.registry_login("blog", "example.com"), login)
        assert [image.namespace for image in await check(shop, namespace="blog")] == ["blog"]
        assert shop.images.head_queries == [TAG, TAG]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("refresh", "registry", "lookups"), [(False, {TAG: NEW}, 1), (True, {TAG: NEW}, 2), (True, {}, 2)]
)
@virtually
async def test_polling_viewers_cannot_flood_a_registry(tmp_path, monkeypatch, refresh, registry, lookups):
    monkeypatch.setattr(handlers, "is_viewer", lambda: True)
    async with run_outdated(tmp_path, service()) as shop:
        shop.images.registry = registry
        for _ in range(20):
            await asyncio.gather(*(check(shop, refresh=refresh) for _ in range(10)), CLOCK.sleep(20))
        assert len(shop.images.head_queries) == lookups


@pytest.mark.parametrize(
    ("registry", "delay_s", "note"),
    [({}, 1, "unreachable"), (None, 1, "no eligible node"), ({TAG: OLD}, 99, "running")],
)
@virtually
async def test_a_failed_check_replaces_an_earlier_success(tmp_path, registry, delay_s, note):
    async with run_outdated(tmp_path, service()) as shop:
        shop.images.registry[TAG] = OLD
        assert (await check(shop))[0].state == "current"
        shop.images.registry, shop.images.head_delay_s = registry, delay_s
        await CLOCK.sleep(handlers.REFRESH_INTERVAL_S)
        (image,) = await check(shop, refresh=True)
        assert (image.state, image.registry_digest, image.update_command) == ("unknown", "", "")
        assert note in image.notes[0]


@virtually
async def test_a_cached_digest_is_not_offered_after_a_newer_deployment(tmp_path):
    async with run_outdated(tmp_path, service()) as shop:
        assert (await check(shop))[0].registry_digest == NEW
        shop.images.registry[TAG] = NEWEST
        await up(shop, service(), pull="always")
        assert (await check(shop))[0].state == "current"


@virtually
async def test_the_reviewed_digest_is_one_release_that_up_keeps_and_a_rollback_reverts(tmp_path):
    async with run_outdated(tmp_path, service(), service("worker")) as shop:
        plan = await update(shop, dry_run=True)
        await restart(shop)
        assert list_running(shop) == [OLD, OLD]
        with pytest.raises(Conflict, match="changed since the plan"):
            await update(shop, digest=plan.digest, planned_revisions=plan.planned_revisions)
        shop.images.registry[TAG] = NEWEST
        assert (await update(shop, digest=plan.digest)).release == 2
        await up(shop, service(), service("worker"))
        assert list_running(shop) == [NEW, NEW]
        await shop.roll_back()
        await up(shop, service(), service("worker"))
        assert list_running(shop) == [OLD, OLD]
        shop.images.registry[TAG] = NEW
        assert (await check(shop))[0].notes == [ROLLED_BACK_NOTE]


@virtually
async def test_a_workload_outside_a_project_is_updated_and_other_namespaces_are_not(tmp_path):
    async with run_outdated(tmp_path, plain()) as shop:
        shop.images.registry[TAG] = OLD
        await shop.apply(IN_BLOG)
        assert (await update(shop, digest=NEW)).release == 0
        await shop.up(plain())
        assert list_running(shop) == [OLD, NEW]


@virtually
async def test_invalid_updates_are_rejected(tmp_path):
    async with run_outdated(tmp_path, service()) as shop:
        for fields in ({}, {"digest": "latest"}, {"image": "", "digest": NEW}):
            with pytest.raises(InvalidSpec):
                await update(shop, **fields)
        with pytest.raises(NotFound):
            await update(shop, "example.com/other", dry_run=True)
        shop.images.platforms = ["linux/arm64"]
        with pytest.raises(Conflict, match="built for linux/arm64"):
            await update(shop, dry_run=True)


@virtually
async def test_the_tag_of_a_hook_is_updated_on_its_own_and_hooks_and_jobs_run_again(tmp_path):
    web = service(image="example.com/other:1", preDeploy=[{"image": TAG, "command": ["migrate"]}])
    async with run_outdated(tmp_path, service("job", **JOB)) as shop:
        shop.images.registry["example.com/other:1"] = OLD
        await up(shop, web)
        shop.images.registry["example.com/other:1"] = NEWEST
        assert [image.workloads for image in await check(shop)] == [["web"], ["job", "web"]]
        shop.started.clear()
        await update(shop, digest=(await update(shop, dry_run=True)).digest)
        assert shop.get_record("web").spec.pre_deploy[0].registry_digest == NEW
        assert (sorted(shop.started)[:2], list_running(shop)) == (["job", "web"], [OLD])


@virtually
async def test_only_a_change_other_than_a_digest_outdates_the_stored_compose_file(tmp_path):
    async with run_outdated(tmp_path, service()) as shop:
        source = StoredSource("", "", release=1)
        assert (await update(shop, digest=NEW)).release == 2
        assert not is_outdated(shop.view, "shop", source)
        await up(shop, service(replicas=3))
        assert is_outdated(shop.view, "shop", source)
