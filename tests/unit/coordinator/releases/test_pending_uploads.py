"""The uploads of `up` take effect only with its release."""

import asyncio
import json
from dataclasses import replace

import pytest

from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.client.operations.artifacts.artifact_push import push_folder_tree
from cloudless.coordinator.api.compose_plan.data_upgrades import DataUpgradeHandlers
from cloudless.coordinator.api.releases.images import ImageHandlers
from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.artifacts.image_references import list_unreferenced_images
from cloudless.core.artifacts.replication import GRACE_MS, plan_replication
from cloudless.core.backups.restores.data_upgrades import get_upgrade, list_upgrading
from cloudless.core.compose.releases.uploads import add_pending_version
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.secrets import find_secret
from cloudless.core.state.releases import find_project
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import secret_pb2, workload_pb2
from cloudless.rpc.v1.common_pb2 import Upload
from cloudless.rpc.v1.database_check_pb2 import StartDataUpgradesRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.artifacts_fixtures import serving
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.releases.database_check_fixtures import run_database
from tests.unit.coordinator.releases.registry_images_fixtures import (
    NEW,
    OLD,
    TAG,
    list_running,
    restart,
    run_cluster,
    service,
    up,
)
from tests.unit.coordinator.releases.shop import build_manifest, mount, run_shop

WEB = build_manifest("web", secrets=[{"name": "key", "env": "KEY"}], files=[{"path": "/a", "config": "settings"}])


async def upload(shop):
    stored = find_artifact(shop.view, "shop", ArtifactKind.IMAGE, "app:1")
    (put,) = add_pending_version(stored, replace(stored.newest, digest="v2", pending=True), (), ()).puts
    await shop.put(put.key, put.record)
    fields = {"namespace": "shop", "value": b"new", "no_rollout": True, "pending": True}
    secret = await shop.secrets.SetSecret(secret_pb2.SetSecretRequest(name="key", **fields), context())
    config = await shop.configs.SetConfig(secret_pb2.SetConfigRequest(name="settings", **fields), context())
    return [
        Upload(kind="image", name="app:1", version="v2"),
        Upload(kind="secret", name="key", version=str(secret.version)),
        Upload(kind="config", name="settings", version=str(config.version)),
    ]


async def deploy_and_upload(shop):
    await shop.set_secret(b"old", from_compose=True)
    await shop.set_config(b"old")
    await shop.up(WEB)
    return await upload(shop)


async def release(shop, uploads, **fields):
    return await shop.apply(WEB, compose=workload_pb2.ComposeStartup(), uploads=uploads, **fields)


def read_versions(shop):
    spec = shop.get_record("web").spec
    return spec.image_digest, spec.secrets[0].version, spec.files[0].version


@virtually
async def test_only_the_release_deploys_its_uploads(tmp_path):
    async with run_shop(tmp_path) as shop:
        uploads = await deploy_and_upload(shop)
        await release(shop, uploads, dry_run=True)
        await restart(shop)
        await shop.up({**WEB, "spec": {**WEB["spec"], "env": {"A": "1"}}})
        with pytest.raises(Conflict):
            await release(shop, uploads, if_newest_release=1)
        await restart(shop)
        assert read_versions(shop) == ("v1", 1, 1)
        await release(shop, uploads)
        assert read_versions(shop) == ("v2", 2, 2)
        await restart(shop)
        assert read_versions(shop) == ("v2", 2, 2)


@virtually
async def test_a_later_value_replaces_a_pending_value(tmp_path):
    async with run_shop(tmp_path) as shop:
        uploads = await deploy_and_upload(shop)
        await shop.set_secret(b"rotated", from_compose=False)
        assert [version.number for version in find_secret(shop.view, "shop", "key", Kind.SECRET).record.versions] == [
            1,
            3,
        ]
        with pytest.raises(NotFound, match="secret key is no longer stored"):
            await release(shop, uploads)
        with pytest.raises(NotFound):
            await release(shop, [Upload(kind="secret", name="key", version="1")])
        with pytest.raises(InvalidSpec):
            await release(shop, [Upload(kind="volume", name="key")])
        assert read_versions(shop) == ("v1", 3, 1)


@virtually
async def test_a_pending_image_does_not_replace_the_registry_image_and_expires(tmp_path):
    key = keys.artifact("shop", "image", "nginx:1")
    version = ArtifactVersion(digest="local", pending=True)
    record = ArtifactRecord(namespace="shop", kind=ArtifactKind.IMAGE, name="nginx:1", versions=(version,))
    async with run_shop(tmp_path) as shop:
        await shop.put(key, record)
        await shop.up(build_manifest("web", image="nginx:1"))
        assert shop.get_record("web").spec.image_digest == ""
        assert not plan_replication(shop.view, GRACE_MS - 1).changes
        assert [change.deletes for change in plan_replication(shop.view, GRACE_MS).changes] == [(key,)]


async def test_a_pending_push_leaves_the_newest_version_unchanged(tmp_path):
    path = tmp_path / "site.conf"

    async def push(text, *, pending):
        path.write_text(text)
        tree = read_folder(path)
        return (await asyncio.to_thread(push_folder_tree, made.client, "default", "site", tree, pending=pending)).digest

    async def list_newest():
        return [artifact.digest for artifact in await made.list()]

    async with serving(tmp_path, "0.15", n1=0, n2=0) as made:
        first = await push("first", pending=True)
        assert await list_newest() == []
        assert await push("first", pending=False) == first
        await push("second", pending=True)
        assert await list_newest() == [first]
        third = await push("third", pending=False)
        await push("first", pending=True)
        assert await list_newest() == [third]
        stored = find_artifact(made.cluster.replica.machine, "default", ArtifactKind.FOLDER, "site")
        assert not stored.find(first).pending


@virtually
async def test_only_the_release_deploys_its_pulls(tmp_path):
    async def pull():
        request = workload_pb2.ResolveImagesRequest(manifest=json.dumps(service()), pull="always", pending=True)
        return await ImageHandlers(shop.parts).ResolveImages(request, context())

    async def deploy(resolved):
        await shop.apply(service(), compose=workload_pb2.ComposeStartup(), images=resolved.images)
        await restart(shop)

    async with run_cluster(tmp_path) as shop:
        await up(shop, service())
        await deploy(await pull())
        assert [tag.digest for tag in find_project(shop.view, "shop").pulled_tags] == [OLD]
        shop.images.registry[TAG] = NEW
        resolved = await pull()
        await restart(shop)
        await up(shop, service())
        assert list_running(shop) == [OLD]
        await deploy(resolved)
        assert list_running(shop) == [NEW]
        await shop.roll_back()
        resolved = await pull()
        assert not resolved.warnings
        await restart(shop)
        assert list_running(shop) == [OLD]
        await deploy(resolved)
        assert list_running(shop) == [NEW]


@pytest.mark.parametrize("tag", [TAG, "db:17"])
@virtually
async def test_a_data_upgrade_uses_the_pending_image_and_keeps_it_stored(tmp_path, monkeypatch, tag):
    layouts = {"": ImageLayout("16", "/data"), "built": ImageLayout("17", "/data")}
    async with run_database(tmp_path, monkeypatch) as shop:
        shop.images.find_layout.side_effect = lambda *args, may_pull: layouts[args[-1].image_digest]
        holder = ArtifactHolder(node_id="n1", agent_id="a1")
        version = ArtifactVersion(digest="built", holders=(holder,), pending=True)
        record = ArtifactRecord(namespace="shop", kind=ArtifactKind.IMAGE, name=tag, versions=(version,))
        await shop.put(keys.artifact("shop", "image", tag), record)
        request = StartDataUpgradesRequest(
            manifest=json.dumps(service("db", image=tag, volumes=mount("data"))),
            uploads=[Upload(kind="image", name=tag, version="built")],
        )
        await DataUpgradeHandlers(shop.parts).StartDataUpgrades(request, context())
        assert [get_upgrade(volume).new.image.digest for volume in list_upgrading(shop.view)] == ["built"]
        assert find_artifact(shop.view, "shop", ArtifactKind.IMAGE, tag).newest.pending
        assert not plan_replication(shop.view, GRACE_MS).changes
        assert tag not in [stored.record.name for stored in list_unreferenced_images(shop.view, "shop", GRACE_MS)]
