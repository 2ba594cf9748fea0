"""Images are built for their nodes, and an image that these nodes cannot run is neither pushed nor deployed."""

import pytest

from cloudless.client.compose import docker_cli, image_platforms
from cloudless.client.operations.artifacts.artifact_push import to_pushed
from cloudless.client.operations.artifacts.image_push import ImagePusher
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1.artifact_pb2 import Artifact
from tests.unit.cli.compose.projects import write

ON_ARM = {"deploy": {"placement": {"constraints": ["node.hostname == n1"]}}}
ON_INTEL = {"deploy": {"placement": {"constraints": ["node.hostname != n1"]}}}


@pytest.fixture
def steps(coordinator, cluster, monkeypatch):
    """The architectures of the builds, and the pushes. Only n1 is an Arm node, and `local` is an Arm image."""
    steps, images = [], {"local": {"Id": "1", "Architecture": "arm64", "Config": {}}}

    def build(service, arguments, *_):
        (platform,) = (argument for argument in arguments if argument.startswith("--platform="))
        steps.append(platform.partition("/")[2])
        images[arguments[1]] = images["local"] | {"Architecture": steps[-1]}

    machines = {"n1": "aarch64", "n2": "x86_64", "n3": "x86_64"}
    nodes = [
        {"id": name, "info": {"executors": ["docker"], "labels": {"cloudless.io/arch": machine}}}
        for name, machine in machines.items()
    ]
    coordinator.answer(rpc_catalog.LIST_NODES, rpc_catalog.LIST_NODES.response(nodes=nodes))
    monkeypatch.setattr(docker_cli, "build", build)
    monkeypatch.setattr(docker_cli, "find_image", images.get)
    monkeypatch.setattr(ImagePusher, "select_architecture", lambda _, image: images[image]["Architecture"])
    monkeypatch.setattr(ImagePusher, "find_unchanged", lambda *_, **__: None)
    monkeypatch.setattr(ImagePusher, "push", lambda *_, **__: steps.append("push") or to_pushed(Artifact()))
    return steps


@pytest.mark.parametrize("command", ["up -d", "build"])
@pytest.mark.parametrize(
    ("settings", "expected"),
    [({}, "amd64"), (ON_ARM, "arm64"), ({"platform": "linux/arm64"}, "arm64"), ({"volumes": ["data:/data"]}, "arm64")],
)
def test_the_build_is_for_the_eligible_nodes(steps, cluster, compose, command, settings, expected):
    cluster.add_volume("data")
    write({"web": {"build": ".", **settings}}, volumes={"data": None})
    compose(*command.split())
    assert steps == [expected, "push"]


@pytest.mark.parametrize("web", [{"image": "worker"}, {"network_mode": "service:worker"}])
def test_a_shared_image_or_node_determines_the_platform(steps, compose, web):
    write({"web": {"build": ".", **web}, "worker": {"image": "worker", **ON_ARM}})
    compose("up", "-d")
    assert steps == ["arm64", "push"]


@pytest.mark.parametrize(
    ("command", "settings"),
    [
        ("up -d", {"build": ".", "platform": "linux/arm64"}),
        ("build", {"build": {"context": ".", "platforms": ["linux/arm64"]}}),
        ("up -d", {"image": "local"}),
        ("up -d", {"image": "pushed"}),
    ],
)
def test_one_wrong_image_prevents_all_changes(steps, coordinator, compose, monkeypatch, command, settings):
    pushed = Artifact(kind="ARTIFACT_KIND_IMAGE", name="pushed:latest", digest="1", node_ids=["n1"])
    coordinator.answer(rpc_catalog.LIST_ARTIFACTS, rpc_catalog.LIST_ARTIFACTS.response(artifacts=[pushed]))
    monkeypatch.setattr(image_platforms, "read_architecture", lambda *_: "arm64")
    write({"api": {"build": "."}, "web": {**settings, **ON_INTEL}})
    assert "arm64, but the nodes that can run service web need linux/amd64" in compose(*command.split(), code=10).stderr
    assert "push" not in steps


def test_an_unchanged_image_is_not_reported_as_pushed(steps, cluster, compose, monkeypatch):
    monkeypatch.setattr(ImagePusher, "find_unchanged", lambda *_, **__: to_pushed(Artifact()))
    write({"web": {"build": "."}})
    assert "✓ push" not in compose("up", "-d").stderr
    assert steps == ["amd64"]
