"""Pushed images in a real engine: they get an agent's tag only, and give nobody what is another's."""

import errno
import gzip
import hashlib
import io
import json
import tarfile
import time
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest
import zstandard

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.engine_info import EngineInfo
from cloudless.adapters.docker.images.image_puller import Images
from cloudless.adapters.docker.images.pushed_images import PushedImages, list_tags, pushed_image_tag, remove_tags
from cloudless.adapters.docker.images.stored_layer import StoredLayer
from cloudless.agent.state.artifacts import GRACE_S, ArtifactStore
from cloudless.client.operations.artifacts.docker_save import read_archive
from cloudless.core.model import ImagePullPolicy
from cloudless.core.text.quantities import format_size
from cloudless.errors import ImageMissing, NoSpace, TemporaryError
from tests.docker_engine import IMAGE, image_layer
from tests.unit.agent.artifacts_fixtures import give

pytestmark = pytest.mark.docker


def write_oci(diff_id, layer, **settings):
    """Return an archive in the layout of Docker 25 and later that claims the tag of the person's own image."""
    rootfs = {"type": "layers", "diff_ids": [diff_id]}
    config = json.dumps({"os": "linux", "architecture": "amd64", "config": settings, "rootfs": rootfs}).encode()
    files = {f"blobs/sha256/{hashlib.sha256(content).hexdigest()}": content for content in (config, layer)}
    config_path, layer_path = files
    files["manifest.json"] = json.dumps([{"Config": config_path, "RepoTags": [IMAGE], "Layers": [layer_path]}]).encode()
    files["oci-layout"] = b'{"imageLayoutVersion":"1.0.0"}'
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return written.getvalue()


async def test_an_agent_sets_and_removes_only_its_own_tags(docker_daemon, tmp_path):
    store, engine = ArtifactStore(tmp_path), Engine(docker_daemon.host)
    pushed = PushedImages(engine, "a1", store)

    async def load(archive):
        ref, _ = await give(store, read_archive(io.BytesIO(archive), tmp_path))
        await pushed.ensure(ref.namespace, "web", ref.digest, lambda words: None)
        return pushed_image_tag("a1", ref.digest)

    with closing(docker_daemon.client()) as client:
        own, before = client.inspect_image(IMAGE), set(client.images(quiet=True))
        # In the containerd image store, the ID of an image changes when it is loaded.
        assert client.inspect_image(await load(b"".join(client.get_image(IMAGE))))["RootFS"] == own["RootFS"]
        layer = image_layer("pushed")
        packed = gzip.compress(layer[:1000], 1) + gzip.compress(layer[1000:], 1)
        tag = await load(write_oci(f"sha256:{hashlib.sha256(layer).hexdigest()}", packed))
        assert client.inspect_image(IMAGE)["Id"] == own["Id"]

        # Neither a layer nor an image is had by naming it.
        for blob in (b"anything", packed, zstandard.compress(layer)):
            with pytest.raises(ImageMissing, match="cannot verify the digest of an image layer"):
                await load(write_oci(own["RootFS"]["Layers"][0], blob))
        stack = " ".join([own["RootFS"]["Layers"][0]] * 2).encode()  # Docker hashes this text to identify two layers.
        for blob in (stack, gzip.compress(stack), zstandard.compress(stack)):
            with pytest.raises(ImageMissing, match="cannot verify the digest of an image layer"):
                await load(write_oci(f"sha256:{hashlib.sha256(stack).hexdigest()}", blob))
        for name in (tag, client.inspect_image(tag)["Id"]):
            with pytest.raises(ImageMissing, match="cannot be used outside its namespace"):
                await Images(engine).ensure(name, ImagePullPolicy.NEVER, lambda words: None)

        await pushed.remove_unused()
        assert len(await list_tags(engine, "a1")) == 2
        await store.collect_garbage((), await store.list_complete(), "store-1", time.time() + GRACE_S + 1)
        await pushed.remove_unused()
        assert set(client.images(quiet=True)) == before
        assert client.inspect_image(IMAGE)["RepoTags"] == own["RepoTags"]


async def test_a_zstd_layer_is_loaded_and_then_omitted(docker_daemon, tmp_path, monkeypatch):
    store, engine, layer = ArtifactStore(tmp_path), Engine(docker_daemon.host), image_layer("zstd")
    diff_id = f"sha256:{hashlib.sha256(layer).hexdigest()}"
    with closing(docker_daemon.client()) as client:
        for command in ("true", "false"):
            archive = write_oci(diff_id, zstandard.compress(layer), Cmd=[command])
            ref, _ = await give(store, read_archive(io.BytesIO(archive), tmp_path))
            await PushedImages(engine, "a3", store).ensure(ref.namespace, "web", ref.digest, lambda message: None)
            monkeypatch.setattr(StoredLayer, "read", None)
        container = client.create_container(pushed_image_tag("a3", ref.digest), network_disabled=True)
        client.start(container)
        assert client.wait(container)["StatusCode"] == 1
        client.remove_container(container)
    await remove_tags(engine, await list_tags(engine, "a3"))


async def test_a_disk_error_during_a_load_is_temporary(docker_daemon, tmp_path):
    store = ArtifactStore(tmp_path)
    ref, _ = await give(store, read_archive(io.BytesIO(write_oci("sha256:0", b"layer")), tmp_path))
    store.read_blob = Mock(side_effect=OSError(errno.EIO, "Input/output error"))
    images = PushedImages(Engine(docker_daemon.host), "a4", store)
    with pytest.raises(TemporaryError, match="cannot read image web from the node's disk: Input/output error"):
        await images.ensure(ref.namespace, "web", ref.digest, lambda message: None)


async def test_an_image_is_not_loaded_into_the_disk_reserve(docker_daemon, tmp_path):
    store, engine, layer = ArtifactStore(tmp_path), Engine(docker_daemon.host), image_layer("reserve")
    images = PushedImages(engine, "a5", store)
    images._space._features.describe = AsyncMock(return_value=EngineInfo(data_dirs=(tmp_path,)))
    archive = write_oci(f"sha256:{hashlib.sha256(layer).hexdigest()}", zstandard.compress(layer))
    ref, _ = await give(store, read_archive(io.BytesIO(archive), tmp_path))
    store.space.reserve_bytes = 1 << 60
    needed = f"loading the image needs {format_size(round(2.25 * len(layer)))}"
    with pytest.raises(NoSpace, match=needed):
        await images.check_load(ref.namespace, await store.ensure(*ref))
    with pytest.raises(TemporaryError, match=f"image web cannot be loaded: .*{needed}"):
        await images.ensure(ref.namespace, "web", ref.digest, lambda message: None)
    assert await list_tags(engine, "a5") == []
