"""A project can limit the releases that keep their images. Rollbacks and backups still have theirs."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.coordinator.api.artifacts.image_cleanup import ImageCleanupHandlers
from cloudless.coordinator.controllers.artifact_replication import ArtifactKeeper
from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import find_artifact, list_artifacts
from cloudless.core.artifacts.image_references import list_registry_images
from cloudless.core.model import ArtifactKind, BackupRepository, StateBackupStatus, VolumeSnapshot
from cloudless.core.model.storage.wal_archive import DatabaseImage, WalArchive, WalStream
from cloudless.core.monitoring.disk_usage.items import describe_item
from cloudless.core.monitoring.disk_usage.measurements import Measurement, Usage
from cloudless.core.state.cluster_view import Node
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import artifact_pb2 as pb
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.shop import build_manifest, run_shop


@asynccontextmanager
async def run_releases(directory, count):
    async with (
        run_shop(directory) as shop,
        running(ArtifactKeeper(shop.cluster.replica, None, CLOCK).run(1, shop.cluster.committer)),
    ):
        for number in range(1, count + 1):
            await release(shop, number)
        yield shop


async def release(shop, number, name="app:1", **env):
    """Push a built image now, and deploy it."""
    await shop.push(f"r{number}", name)
    stored = find_artifact(shop.view, "shop", ArtifactKind.IMAGE, name)
    newest = replace(stored.newest, pushed_at_ms=CLOCK.wall_ms(), built=True)
    await shop.put(stored.key, replace(stored.record, versions=(*stored.record.versions[:-1], newest)))
    await CLOCK.sleep(1)
    await shop.up(build_manifest("web", image=name, env=env))


async def limit(shop, count, namespace="shop", **fields):
    request = pb.LimitKeptReleasesRequest(namespace=namespace, count=count, **fields)
    response = await ImageCleanupHandlers(shop.access).LimitKeptReleases(request, context())
    await CLOCK.sleep(15)
    return response


async def list_removable(shop):
    request = pb.ListRemovableImagesRequest(namespace="shop")
    return await ImageCleanupHandlers(shop.access).ListRemovableImages(request, context())


def list_stored(shop):
    return [version.digest for stored in list_artifacts(shop.view) for version in stored.record.versions]


@virtually
async def test_the_limit_applies_to_later_releases_and_a_rollback_still_works(tmp_path):
    async with run_releases(tmp_path, 4) as shop:
        preview = await limit(shop, 2, dry_run=True)
        assert [image.digest for image in preview.expired] == ["r1", "r2"]
        assert list_stored(shop) == ["r1", "r2", "r3", "r4"]
        await limit(shop, 2)
        assert list_stored(shop) == ["r3", "r4"]
        await release(shop, 5)
        assert (list_stored(shop), len(shop.list_statuses())) == (["r4", "r5"], 5)
        with pytest.raises(Conflict, match="has been deleted"):
            await shop.roll_back(number=3)
        await shop.roll_back()
        assert shop.map_digests() == {"web": "r4"}
        await limit(shop, 10)
        await release(shop, 6)
        await release(shop, 7)
        assert sorted(list_stored(shop)) == ["r4", "r5", "r6", "r7"]


@virtually
async def test_failed_releases_do_not_displace_the_last_healthy_release(tmp_path):
    async with run_releases(tmp_path, 2) as shop:
        await limit(shop, 2)
        for number in (3, 4, 5):
            await release(shop, number, MODE="crash")
        assert list_stored(shop) == ["r2", "r4", "r5"]
        assert not (await list_removable(shop)).idle_digests


@virtually
async def test_a_built_tag_expires_with_its_release_only_if_the_project_has_a_limit(tmp_path):
    async with run_releases(tmp_path, 0) as shop:
        for number in (1, 2, 3):
            await release(shop, number, f"web:{number}")
        await shop.push("manual", "web:manual")
        assert list_stored(shop) == ["v1", "r1", "r2", "r3", "manual"]
        await limit(shop, 2)
        assert list_stored(shop) == ["v1", "r2", "r3", "manual"]


@virtually
async def test_the_limit_also_releases_the_images_from_a_registry(tmp_path):
    async with run_releases(tmp_path, 0) as shop:
        for number in (1, 2, 3):
            await shop.up(build_manifest("web", image=f"web:{number}", imagePullPolicy="NEVER"))
        await limit(shop, 2)
        assert list_registry_images(shop.view) == ["web:2", "web:3"]


@virtually
async def test_backups_keep_their_images_in_the_store_but_not_in_docker(tmp_path):
    async with run_releases(tmp_path, 3) as shop:
        status = StateBackupStatus(target="s3", saved_at_ms=CLOCK.wall_ms(), missing_artifacts=("shop/r3",))
        for number in (4, 5, 6):
            await release(shop, number)
        repository = BackupRepository(
            id="b1",
            namespace="shop",
            volume="data",
            target="s3",
            snapshots=(VolumeSnapshot(id="0123456789", images={"app:1": "r1"}),),
            wal=WalArchive(streams=(WalStream(id="s1", image=DatabaseImage(reference="app:1", digest="r2")),)),
        )
        await shop.put(keys.backup_repository("shop", "b1"), repository)
        await shop.put(keys.state_backup("s3"), status)
        await limit(shop, 2)
        assert list_stored(shop) == ["r1", "r2", "r3", "r5", "r6"]
        assert (await list_removable(shop)).idle_digests == ["r1", "r2"]
        await shop.put(keys.state_backup("s3"), replace(status, missing_artifacts=()))
        await CLOCK.sleep(15)
        assert list_stored(shop) == ["r1", "r2", "r5", "r6"]


@virtually
async def test_a_node_learns_its_idle_images_and_what_each_command_would_delete(tmp_path):
    async with run_releases(tmp_path, 4) as shop:
        await release(shop, 5, MODE="slow")
        removable = await list_removable(shop)
        assert removable.idle_digests == ["r1", "r2", "r3"]
        assert [entry.command.removeprefix("cloudless image prune ") for entry in removable.commands] == [
            "--keep-releases 2 -n shop",
            "--keep-releases 2 --older-than 0s -n shop",
            "--keep-releases 2",
            "--keep-releases 2 --older-than 0s",
        ]
        assert [ref.digest for ref in removable.commands[0].deleted] == ["r1", "r2", "r3"]
        await limit(shop, 2)
        assert list_stored(shop) == ["r4", "r5"]
        assert not any(entry.deleted for entry in (await list_removable(shop)).commands)


@virtually
async def test_a_limit_needs_a_valid_number_and_a_project(tmp_path):
    async with run_releases(tmp_path, 1) as shop:
        with pytest.raises(InvalidSpec, match="between 2 and 10"):
            await limit(shop, 1)
        with pytest.raises(NotFound, match="namespace other has no Compose project"):
            await limit(shop, 2, "other")


@virtually
async def test_the_disk_usage_advises_a_prune_only_if_it_deletes_an_image(tmp_path):
    def get_remedy():
        return describe_item(shop.view, Node("h1"), Measurement(Usage.PUSHED, "", 1), CLOCK.wall_ms()).remedy

    async with run_releases(tmp_path, 2) as shop:
        assert get_remedy() == "(no image can be pruned at the moment)"
        await release(shop, 3)
        await release(shop, 4)
        assert get_remedy() == "cloudless image prune --keep-releases 2"
