"""A large image reaches its nodes in stages. The tests use the real client, coordinator and artifact stores."""

import asyncio
import hashlib
import json
import os
import time
from unittest.mock import AsyncMock

import pytest

from cloudless.adapters.docker.images.image_loader import read_image
from cloudless.adapters.docker.images.stored_layer import StoredLayer
from cloudless.agent.state.artifact_files import ArtifactRef
from cloudless.agent.state.artifacts import GRACE_S
from cloudless.client.operations.artifacts import image_push, image_upload
from cloudless.client.operations.artifacts.image_export import ExportedImage, LocalImage, save_blob
from cloudless.client.operations.artifacts.image_push import ImagePusher
from cloudless.coordinator.api.artifacts import image_stages
from cloudless.core.artifacts.artifact_catalog import list_artifacts
from cloudless.core.artifacts.docker_save_archive import SavedImage
from cloudless.errors import NoSpace, TemporaryError, Unavailable
from tests.unit.coordinator.api.artifacts_fixtures import FULL_MB, serving

BASE, PACKAGES, CODE = (os.urandom(size) + bytes(size) for size in (2 << 20, 1 << 20, 1000))


@pytest.fixture
def push(monkeypatch):
    """Return a function that pushes an image with the given layers, without Docker."""
    monkeypatch.setattr(image_upload, "STAGE_BYTES_MIN", 100_000)
    monkeypatch.setattr(image_stages, "QUEUED_CHUNKS_MAX", 1)
    monkeypatch.setattr(image_push, "_list_node_architectures", lambda client: {})

    async def push(cluster, task_nodes=(), layers=(BASE, PACKAGES, CODE), built=False):
        diff_ids = tuple(hashlib.sha256(layer).hexdigest() for layer in layers)

        def export(pusher, image, found, spool):
            config = save_blob(json.dumps({"rootfs": {"diff_ids": diff_ids}}).encode(), spool)
            saved = SavedImage(config, tuple(save_blob(layer, spool) for layer in layers), diff_ids, "amd64")
            known = image_push._to_known_layers(found, "default")
            return ExportedImage(known.apply_to(saved), {path.name: path for path in spool.iterdir()})

        monkeypatch.setattr(image_push, "inspect_local_image", lambda name: LocalImage(diff_ids[-1], diff_ids))
        monkeypatch.setattr(ImagePusher, "_read_layers", export)
        with ImagePusher(cluster.client, "default", list_task_nodes=lambda name: task_nodes) as pusher:
            return await asyncio.to_thread(pusher.push, "web", built=built)

    return push


def read_layers(store, digest):
    image = read_image(store, store.files.find_complete(ArtifactRef("default", digest)))
    return [b"".join(StoredLayer(store, *key).read()) for key in zip(image.layers, image.diff_ids, strict=True)]


async def read_next_stage(store):
    return read_layers(store, (await store.wait_for_preload()).digest)


@pytest.mark.extended
async def test_layers_are_uploaded_once_and_reach_every_node_that_will_run_them(tmp_path, push):
    async with serving(tmp_path, n1=0, n2=0, n3=0, n4=0) as cluster:
        pushed = await push(cluster, ["n2", "n3", "n4"])
        assert pushed.sent_bytes == pytest.approx(3 << 20, rel=0.01)
        assert (len(pushed.node_ids), [image.digest for image in await cluster.list()]) == (2, [pushed.digest])
        assert not await cluster.stores.pop("n1").list_digests()
        for store in cluster.stores.values():
            assert [await read_next_stage(store), await read_next_stage(store)] == [[BASE], [BASE, PACKAGES]]
            assert (await store.wait_for_preload()).digest == pushed.digest
        for store in map(cluster.stores.get, pushed.node_ids):
            stages = [ref for ref in await store.list_complete() if ref.digest != pushed.digest]
            await store.collect_garbage((), stages, "store-1", time.time())
            assert len(await store.list_digests()) == 3
            await store.collect_garbage((), stages, "store-1", time.time() + GRACE_S + 1)
            assert await store.list_digests() == {pushed.digest}
            assert read_layers(store, pushed.digest) == [BASE, PACKAGES, CODE]


async def test_a_built_image_no_longer_expires_after_a_manual_push(tmp_path, push):
    async with serving(tmp_path, n1=0) as cluster:
        for built, expires in ((True, True), (False, False), (True, False)):
            await push(cluster, layers=[CODE], built=built)
            (image,) = list_artifacts(cluster.cluster.replica.machine)
            assert [version.built for version in image.record.versions] == [expires]


async def test_a_node_without_the_base_layer_gets_it_from_another_node(tmp_path, push):
    async with serving(tmp_path, n1=0, n2=0, n3=0) as cluster:
        await push(cluster, ["n1", "n2"], [BASE])
        assert (await push(cluster, ["n3"])).sent_bytes == pytest.approx(1 << 20, rel=0.01)
        assert await read_next_stage(cluster.stores["n3"]) == [BASE, PACKAGES]


@pytest.mark.extended
@pytest.mark.parametrize("full", ["n1", "n2"])
async def test_a_push_has_two_copies_although_a_node_is_full(tmp_path, push, full):
    async with serving(tmp_path, **{"n1": 0, "n2": 0, "n3": 0, full: FULL_MB}) as cluster:
        pushed = await push(cluster, ["n1", "n2"])
        assert (set(pushed.node_ids), pushed.warning) == (cluster.stores.keys() - {full}, "")


@pytest.mark.parametrize("queued_chunks", [1, 100])
async def test_a_stalled_node_is_left_out(tmp_path, push, monkeypatch, queued_chunks):
    async def never_send(index):
        yield await asyncio.Event().wait()

    async with serving(tmp_path, n1=0, n2=0) as cluster:
        monkeypatch.setattr(image_stages, "STALL_TIMEOUT_S", 0.01)
        monkeypatch.setattr(image_stages, "QUEUED_CHUNKS_MAX", queued_chunks)
        monkeypatch.setattr(image_stages, "to_chunks", never_send)
        pushed = await push(cluster, ["n1"])
        assert await cluster.stores["n2"].list_digests() == {pushed.digest}


@pytest.mark.extended
@pytest.mark.parametrize("offset", [0, 5, 100])
async def test_a_layer_that_is_damaged_on_disk_is_fetched_again(tmp_path, push, offset):
    async with serving(tmp_path, n1=0) as cluster:
        pushed = await push(cluster)
        with max(tmp_path.glob("n1/artifacts/blobs/*"), key=lambda path: path.stat().st_size).open("r+b") as file:
            os.pwrite(file.fileno(), b"damaged", offset)
        with pytest.raises(TemporaryError, match="will be fetched again"):
            read_layers(cluster.stores["n1"], pushed.digest)


@pytest.mark.parametrize("task_nodes", [(), ["n1"]])
async def test_an_image_that_the_only_node_cannot_load_is_not_stored(tmp_path, push, task_nodes):
    async with serving(tmp_path, n1=0) as cluster:
        cluster.stores["n1"].check_load = AsyncMock(side_effect=NoSpace("loading the image needs 5Mi"))
        with pytest.raises(Unavailable, match="node n1: loading the image needs 5Mi"):
            await push(cluster, task_nodes, layers=[CODE])
        assert (await cluster.list(), await cluster.stores["n1"].list_digests()) == ((), set())
