"""A push and a load move only the layers that are missing. The tests use a real engine and real artifact stores."""

import asyncio
import io
import os
import secrets
import socket
import subprocess
import tarfile
from contextlib import closing, suppress

import pytest

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.images import image_loader
from cloudless.adapters.docker.images.pushed_images import PushedImages, list_tags, pushed_image_tag, remove_tags
from cloudless.client.compose.project_resources import push_images
from cloudless.client.operations.artifacts import docker_save, image_push, layer_export, loopback_registry
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.client.operations.artifacts.docker_socket import DockerSocket
from cloudless.client.operations.artifacts.image_push import ImagePusher, push_image
from cloudless.client.operations.artifacts.loopback_registry import LoopbackRegistry
from cloudless.coordinator.api.artifacts import artifact_pushes
from cloudless.errors import Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb
from tests.docker_engine import image_layer
from tests.processes.image_registry import ImageRegistry
from tests.unit.coordinator.api.artifacts_fixtures import FULL_MB, serving
from tests.waiting import until

pytestmark = pytest.mark.docker

SMALL_BYTES = 50_000
"""More than a configuration and a layer with one line of text, and much less than the base layer."""


class Laptop:
    """Builds images on a base that the engine has never pushed, and records how many bytes each export wrote."""

    def __init__(self, client):
        self.client = client
        self.repository = f"layers-{secrets.token_hex(4)}"
        self.exported_bytes = []
        client.import_image_from_data(image_layer(self.repository), repository=self.repository, tag="base")

    def build(self, version):
        dockerfile = io.BytesIO(f"FROM {self.repository}:base\nRUN echo {version} >/version\n".encode())
        name = f"{self.repository}:{version}"
        output = list(self.client.build(fileobj=dockerfile, tag=name, network_mode="none", rm=True, decode=True))
        assert not [message for message in output if "error" in message]
        return name

    def remove_images(self):
        for image in self.client.images(self.repository):
            for name in image["RepoTags"]:
                self.client.remove_image(name)


@pytest.fixture
def laptop(docker_daemon, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", docker_daemon.host)
    export_image = ImagePusher._export_image

    def measure_export(*arguments):
        export = export_image(*arguments)
        laptop.exported_bytes.append(sum(path.stat().st_size for path in export.spool.iterdir()))
        return export

    monkeypatch.setattr(ImagePusher, "_export_image", measure_export)
    monkeypatch.setattr(image_push, "_list_node_architectures", lambda client: {})
    with closing(docker_daemon.client()) as client:
        laptop = Laptop(client)
        yield laptop
        laptop.remove_images()


@pytest.fixture
def no_docker_save(monkeypatch):
    monkeypatch.setattr(docker_save, "export_whole_image", lambda *_: pytest.fail("the push used `docker save`"))


def push(cluster, name, namespace="default"):
    return asyncio.to_thread(push_image, cluster.client, namespace, name)


async def test_a_changed_image_exports_and_sends_only_its_new_layer(laptop, no_docker_save, tmp_path):
    async with serving(tmp_path, n1=0, n2=0, n3=0) as cluster:
        first = await push(cluster, laptop.build("1"))
        second = await push(cluster, name := laptop.build("2"))
    assert second.sent_bytes < SMALL_BYTES < first.sent_bytes == first.size_bytes
    assert laptop.exported_bytes[1] < SMALL_BYTES
    assert (len(second.node_ids), second.warning) == (2, "")
    details = laptop.client.inspect_image(name)
    assert details["RepoTags"] == [name]
    assert not [digest for digest in details["RepoDigests"] if loopback_registry.REPOSITORY in digest]


async def test_a_layer_that_docker_has_pushed_to_another_cluster_is_exported_again(laptop, no_docker_save, tmp_path):
    first, second = laptop.build("1"), laptop.build("2")
    for name, images in {"staging": [second], "production": [first, second]}.items():
        (tmp_path / name).mkdir()
        async with serving(tmp_path / name, n1=0) as cluster:
            pushed = [await push(cluster, image) for image in images]
    assert 0 < pushed[1].sent_bytes < SMALL_BYTES
    assert laptop.exported_bytes[2] < SMALL_BYTES


async def test_a_pulled_layer_that_docker_compresses_differently_is_exported(laptop, no_docker_save, tmp_path):
    with ImageRegistry(image_layer(secrets.token_hex(4))) as registry:
        laptop.client.pull(pulled := registry.image)
    found = pb.FindImageLayersResponse(layers=[{"diff_id": "0" * 64, "sha256": "0" * 64, "namespace": "default"}])
    async with serving(tmp_path, n1=0) as cluster:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ImagePusher, "_find_layers", lambda *_: found)
            pushed = await push(cluster, pulled)
    laptop.client.remove_image(pulled)
    assert pushed.sent_bytes == pushed.size_bytes > SMALL_BYTES


async def test_an_unchanged_image_keeps_its_digest_if_the_layer_search_fails(laptop, tmp_path, monkeypatch):
    async with serving(tmp_path, n1=0, n2=FULL_MB) as cluster:
        first = await push(cluster, name := laptop.build("1"))
        monkeypatch.setattr(ImagePusher, "_find_layers", lambda *_: pb.FindImageLayersResponse())
        second = await push(cluster, name)
    assert (second.digest, second.changed, second.sent_bytes) == (first.digest, False, 0)
    assert len(laptop.exported_bytes) == 1


@pytest.mark.parametrize("fails_once", [False, True])
async def test_names_of_one_image_share_one_export(laptop, no_docker_save, tmp_path, monkeypatch, fails_once):
    tags = ("worker", "cron", "mail")
    names = [laptop.build("1"), *(f"{laptop.repository}:{tag}" for tag in tags)]
    for tag in tags:
        laptop.client.tag(names[0], laptop.repository, tag)
    push_tree, attempts = image_push.push_tree, []

    def push_unreliably(client, begin, tree):
        attempts.append(begin.name)
        if fails_once and begin.name == names[2] and attempts.count(begin.name) == 1:
            raise Unavailable("no node accepted the image")
        return push_tree(client, begin, tree)

    def push_all(client):
        with ImagePusher(client, "default") as pusher:
            return push_images(pusher, names)

    monkeypatch.setattr(image_push, "push_tree", push_unreliably)
    async with serving(tmp_path, n1=0, n2=0, n3=0) as cluster:
        web, *others = await asyncio.to_thread(push_all, cluster.client)
    assert (len(laptop.exported_bytes), len(attempts)) == (1, len(names) + fails_once)
    expected = [(name, 0, web.digest, 2) for name in names[1:]]
    assert [(other.name, other.sent_bytes, other.digest, len(other.node_ids)) for other in others] == expected


@pytest.mark.parametrize("is_first_pushed", [True, False])
async def test_background_exports_share_their_base_layer(laptop, no_docker_save, tmp_path, is_first_pushed):
    names = [laptop.build("1"), laptop.build("2")]

    def push_all(client):
        with ImagePusher(client, "default") as pusher:
            for name in names:
                pusher.start_export(name)
            pusher.wait_for_exports()
            assert (len(laptop.exported_bytes), list_pushed(client, "default")) == (2, ())
            return [pusher.push(name) for name in (names if is_first_pushed else names[1:])]

    async with serving(tmp_path, n1=0, n2=0, n3=0) as cluster:
        pushed = await asyncio.to_thread(push_all, cluster.client)
    assert laptop.exported_bytes[1] < SMALL_BYTES
    assert len(laptop.exported_bytes) == (2 if is_first_pushed else 3)
    assert (pushed[-1].sent_bytes < SMALL_BYTES) is is_first_pushed


@pytest.mark.parametrize(("allowed", "is_reused"), [((), True), (("shop", "staging"), True), (("staging",), False)])
async def test_another_namespace_reuses_layers_only_if_the_user_may_access_them(
    laptop, no_docker_save, tmp_path, monkeypatch, allowed, is_reused
):
    async with serving(tmp_path, n1=0, n2=0, n3=0, n4=0) as cluster:
        first = await push(cluster, name := laptop.build("1"), "shop")
        monkeypatch.setattr(artifact_pushes, "allowed_namespaces", lambda: allowed)
        second = await push(cluster, name, "staging")
    assert (second.sent_bytes, second.digest) == (0 if is_reused else first.size_bytes, first.digest)


async def test_a_layer_that_the_node_loses_during_the_push_is_exported_again(laptop, tmp_path, monkeypatch):
    async with serving(tmp_path, n1=0) as cluster:
        await push(cluster, laptop.build("1"))
        export = layer_export.export_missing_layers

        def lose_base_layer(*arguments):
            with suppress(FileNotFoundError):
                os.unlink(base_path)
            return export(*arguments)

        base_path = max(tmp_path.glob("n1/artifacts/blobs/*"), key=lambda path: path.stat().st_size)
        monkeypatch.setattr(layer_export, "export_missing_layers", lose_base_layer)
        pushed = await push(cluster, laptop.build("2"))
        assert pushed.sent_bytes == pushed.size_bytes
        assert await cluster.stores["n1"].ensure("default", pushed.digest)


async def test_docker_save_and_the_registry_reuse_each_others_layers(laptop, tmp_path, monkeypatch):
    async with serving(tmp_path, n1=0) as cluster:
        with monkeypatch.context() as patch:
            patch.setattr(layer_export, "find_docker_socket", lambda: None)
            await push(cluster, laptop.build("1"))
        assert (await push(cluster, laptop.build("2"))).sent_bytes < SMALL_BYTES
        await push(cluster, laptop.build("3"))
        assert laptop.exported_bytes[2] < SMALL_BYTES
    (tmp_path / "other").mkdir()
    async with serving(tmp_path / "other", n1=0) as cluster:
        await push(cluster, laptop.build("1"))
        monkeypatch.setattr(layer_export, "find_docker_socket", lambda: None)
        assert (await push(cluster, laptop.build("2"))).sent_bytes < SMALL_BYTES


@pytest.mark.parametrize("has_listener", [False, True])
async def test_an_engine_that_cannot_reach_the_registry_uses_docker_save(laptop, tmp_path, monkeypatch, has_listener):
    """The engine's loopback interface has either nothing or another program at the registry's address."""
    enter = LoopbackRegistry.__enter__

    def enter_elsewhere(registry):
        enter(registry)
        registry.address = other.address if has_listener else f"127.0.0.1:{closed.getsockname()[1]}"
        other.password = registry.password
        return registry

    monkeypatch.setattr(DockerSocket, "push", lambda *_: pytest.fail("the image was pushed to an unverified address"))
    with socket.socket() as closed, LoopbackRegistry(tmp_path) as other:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setattr(LoopbackRegistry, "__enter__", enter_elsewhere)
        async with serving(tmp_path, n1=0) as cluster:
            assert (await push(cluster, laptop.build("1"))).changed
        assert other.is_authenticated is has_listener


async def test_a_push_works_while_the_preferred_port_is_in_use(laptop, no_docker_save, tmp_path, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as other:
        monkeypatch.setattr(loopback_registry, "PREFERRED_PORT", other.getsockname()[1])
        async with serving(tmp_path, n1=0) as cluster:
            assert (await push(cluster, laptop.build("1"))).changed


@pytest.mark.parametrize("is_base_removed", [False, True])
async def test_a_node_loads_only_the_layers_that_its_engine_lacks(
    laptop, docker_daemon, tmp_path, monkeypatch, is_base_removed
):
    engine, read_bytes = Engine(docker_daemon.host), []
    async with serving(tmp_path, n1=0) as cluster:
        first, second = [await push(cluster, laptop.build(version)) for version in "12"]
        laptop.remove_images()
        laptop.client.prune_images()
        store = cluster.stores["n1"]
        images, read_blob, send = PushedImages(engine, "a1", store), store.read_blob, image_loader._send
        await images.ensure("default", "web", first.digest, lambda message: None)

        async def remove_base_then_send(engine, upload):
            await remove_tags(engine, [pushed_image_tag("a1", first.digest)] if is_base_removed else [])
            await send(engine, upload)

        monkeypatch.setattr(image_loader, "_send", remove_base_then_send)
        monkeypatch.setattr(store, "read_blob", lambda blob: read_bytes.append(blob.size_bytes) or read_blob(blob))
        await images.ensure("default", "web", second.digest, lambda message: None)
    command = ["docker", "run", "--rm", "--network=none", pushed_image_tag("a1", second.digest), "cat", "/version"]
    assert subprocess.check_output(command) == b"2\n"
    assert (sum(read_bytes) > SMALL_BYTES) is is_base_removed
    await remove_tags(engine, await list_tags(engine, "a1"))


async def test_a_large_layer_is_compressed_once_and_loaded_before_a_task_needs_it(
    laptop, docker_daemon, tmp_path, monkeypatch
):
    (tmp_path / "large").write_bytes(os.urandom(12 << 20))
    with tarfile.open(fileobj=(layer := io.BytesIO(image_layer())), mode="a") as archive:
        archive.add(tmp_path / "large", "large")
    changes = ["ENV GREETING=hello", 'CMD ["sh", "-c", "echo $GREETING; cat /version"]']
    laptop.client.import_image_from_data(layer.getvalue(), repository=laptop.repository, tag="base", changes=changes)
    engine, read_bytes = Engine(docker_daemon.host), []
    async with serving(tmp_path, "0.15", n1=0) as cluster:
        with (
            ImagePusher(cluster.client, "default", list_task_nodes=lambda name: ["n1"]) as pusher,
            monkeypatch.context() as patch,
        ):
            await asyncio.to_thread(pusher.push, laptop.build("1"))
            patch.setattr(docker_save, "export_whole_image", lambda *_: pytest.fail("the image was read again"))
            second = await asyncio.to_thread(pusher.push, laptop.build("2"))
        assert second.sent_bytes < SMALL_BYTES
        with monkeypatch.context() as patch:  # A lost version is restored with the same digest.
            lost = {(second.name, second.image_id): pb.Artifact(digest=second.digest)}
            patch.setattr(ImagePusher, "_list_images", lambda _: lost)
            patch.setattr(ImagePusher, "_find_layers", lambda *_: pb.FindImageLayersResponse(can_stage=True))
            assert (await push(cluster, second.name)).digest == second.digest
        laptop.remove_images()
        laptop.client.prune_images()
        store = cluster.stores["n1"]
        images, read_blob = PushedImages(engine, "a2", store), store.read_blob
        preloading = asyncio.create_task(images.run_preloads())
        await until(lambda: laptop.client.images(pushed_image_tag("a2", "*")))
        monkeypatch.setattr(store, "read_blob", lambda blob: read_bytes.append(blob.size_bytes) or read_blob(blob))
        await images.ensure("default", "web", second.digest, lambda message: None)
        preloading.cancel()
    command = ["docker", "run", "--rm", "--network=none", pushed_image_tag("a2", second.digest)]
    assert subprocess.check_output(command) == b"hello\n2\n"
    assert sum(read_bytes) < SMALL_BYTES
    await remove_tags(engine, await list_tags(engine, "a2"))
