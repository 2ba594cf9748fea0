"""Pull errors and multi-platform images, with a real engine and a mock registry. The wording depends on the engine."""

import hashlib
import json
import subprocess
from contextlib import closing
from types import SimpleNamespace

import pytest

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.engine import EngineLimits
from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.adapters.docker.images.image_puller import Images
from cloudless.adapters.docker.images.image_removal import remove_unused_images
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.agent.api.images import find_image
from cloudless.client.operations.artifacts.docker_save import export_whole_image
from cloudless.client.operations.artifacts.image_export import (
    KnownLayers,
    describe_platform_mismatch,
    inspect_local_image,
)
from cloudless.core.model import ExecutorKind, ImagePullPolicy, TaskSpec
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import ImageMissing, TemporaryError
from cloudless.ports import ImageLogin, StartRequest
from cloudless.rpc.v1.agent_pb2 import FindImageRequest
from tests.docker_engine import IMAGE, image_layer
from tests.processes.image_registry import ImageRegistry

pytestmark = [pytest.mark.integration, pytest.mark.docker]


def denied(message):
    return json.dumps({"errors": [{"code": "DENIED", "message": message}]}).encode()


async def test_a_missing_or_expired_login_is_not_mistaken_for_an_outage(docker_daemon):
    images = Images(Engine(docker_daemon.host))

    async def pull(login=None):
        await images.ensure(registry.image, ImagePullPolicy.ALWAYS, lambda message: None, login)

    with ImageRegistry(image_layer("denied")) as registry:
        registry.login, registry.realm = "ci:tiger", f"http://{registry.address}/token"
        for body in (denied("access forbidden"), denied("any other wording"), b""):  # GitLab sends the first
            registry.forbidden = {"/token": body}
            with pytest.raises(ImageMissing, match=f"cloudless registry login {registry.address}"):
                await pull()

        registry.realm = ""
        expired = ImageLogin(registry=registry.address, username="ci", password="tiger", command="the command")
        for body in (denied("Your authorization token has expired. Reauthenticate and try again."), b""):  # Amazon ECR
            registry.forbidden = {"/v2/web/": body}
            with pytest.raises(ImageMissing, match=r"run `the command`"):
                await pull(expired)


def test_an_image_that_was_pulled_for_another_platform_can_be_pushed(docker_daemon, tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", docker_daemon.host)

    def read(machine):
        machines = {"n1": machine}
        exported = export_whole_image(inspect_local_image(image).id, KnownLayers(), tmp_path, machines).image
        return exported.architecture, describe_platform_mismatch(exported.architecture, machines)

    with ImageRegistry(image_layer("platforms"), architectures=("amd64", "arm64", "s390x")) as registry:
        image = f"{registry.address}/web:multi"
        subprocess.run(["docker", "pull", "--quiet", "--platform=linux/s390x", image], check=True)
    assert read("s390x") == ("s390x", "")
    architecture, warning = read("riscv64")
    assert architecture == "s390x"
    assert "node n1 has architecture riscv64" in warning


async def test_a_stalled_pull_times_out_and_frees_its_slot(docker_daemon):
    images = Images(Engine(docker_daemon.host, EngineLimits(pull_silence_s=3, pulls_max=1)))
    with ImageRegistry(image_layer("stalled")) as registry:
        registry.stalls = True
        with pytest.raises(TemporaryError, match="no progress for 3 seconds"):
            await images.ensure(registry.image, ImagePullPolicy.ALWAYS, lambda message: None)
        with pytest.raises(ImageMissing):
            await images.ensure(f"{registry.address}/web:none", ImagePullPolicy.ALWAYS, lambda message: None)


async def find(docker, image, **fields):
    return await find_image(SimpleNamespace(executors=[docker]), FindImageRequest(image=image, **fields))


async def test_a_tag_resolves_to_its_index_and_a_local_image_has_no_digest(docker_daemon):
    docker = DockerExecutor(Engine(docker_daemon.host), "a1")
    with ImageRegistry(image_layer("index"), architectures=("amd64", "arm64")) as registry:
        image, built = f"{registry.address}/web:multi", f"{registry.address}/web:built"
        digest = "sha256:" + hashlib.sha256(registry.find("/v2/web/manifests/multi")[0]).hexdigest()
        registry.login, login = "ci:tiger", {"registry": registry.address, "username": "ci", "password": "tiger"}
        assert "cloudless registry login" in (await find(docker, image, in_registry=True)).error
        found = await find(docker, image, in_registry=True, login=login)
        assert (found.digest, found.platforms) == (digest, ["linux/amd64", "linux/arm64"])
        registry.login = ""
        with closing(docker_daemon.client()) as client:
            client.pull(image)
            client.tag(IMAGE, *built.rsplit(":", 1))
            assert (await find(docker, image, verify=True)).digest == digest
            found = await find(docker, built, verify=True)
            client.remove_image(built)
        assert (found.exists, found.digest, found.needs_verification) == (True, "", False)


async def test_a_pinned_image_survives_a_moved_tag_and_never_falls_back_to_it(docker_daemon, tmp_path):
    ledger = PulledImageLedger(tmp_path / "images.json", SimpleNamespace(wall_ms=lambda: 0))
    docker = DockerExecutor(Engine(docker_daemon.host), "a1", pulled_images=ledger)
    with ImageRegistry(image_layer("pinned")) as registry, ImageRegistry(image_layer("moved")) as newer:
        digest = (await find(docker, registry.image, in_registry=True)).digest
        spec = TaskSpec(
            executor=ExecutorKind.DOCKER,
            image=registry.image,
            registry_digest=digest,
            image_pull_policy=ImagePullPolicy.ALWAYS,
        )
        request = StartRequest(task_id="t1", attempt=1, spec=spec)
        await docker.prepare(request)
        registry.blobs, registry.manifest = newer.blobs, newer.manifest
        with closing(docker_daemon.client()) as client:
            client.pull(registry.image)
            client.prune_images()
        await remove_unused_images(docker.engine, ledger, [f"{registry.image}@{digest}"], set, 1)
        await docker.prepare(request)
        for _ in range(2):  # The containerd image store may keep the name with the digest until the second pass.
            await remove_unused_images(docker.engine, ledger, [], set, 1)
        with pytest.raises(ImageMissing, match="the registry does not have the digest") as raised:
            await docker.prepare(request)
        assert raised.value.reason_code == ReasonCode.DIGEST_MISSING
