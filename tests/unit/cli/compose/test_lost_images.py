"""`compose up` and `compose plan` rebuild a pushed image only if no node has it."""

import re
from types import SimpleNamespace

import pytest

from cloudless.client.compose import docker_cli, pending_uploads, project_resources
from cloudless.client.compose.releases import uploads
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.transport import rpc_catalog
from cloudless.core.model import ArtifactKind
from cloudless.errors import Denied, NotFound
from cloudless.rpc.v1 import artifact_pb2, objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import accept_manifests, write


def list_unavailable_image(coordinator, *, lost):
    image = artifact_pb2.Artifact(kind=objects_pb2.ARTIFACT_KIND_IMAGE, name="x:latest", image_id="id", lost=lost)
    coordinator.answer(rpc_catalog.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[image]))


@pytest.fixture
def steps(coordinator, monkeypatch):
    """The builds and pushes. The local Docker has the lost image, which it once pulled from a registry."""
    steps = []
    list_unavailable_image(coordinator, lost=True)
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse())
    coordinator.answer(
        rpc_catalog.APPLY_WORKLOAD, lambda request: accept_manifests(request) if request.dry_run else Denied("stop")
    )
    monkeypatch.setattr(docker_cli, "find_image", lambda image: {"Id": "id"})
    monkeypatch.setattr(docker_cli, "build", lambda *_: steps.append("build"))
    monkeypatch.setattr(project_resources, "detect_origin", lambda *_: project_resources.ImageOrigin.REGISTRY)
    monkeypatch.setattr(pending_uploads, "inspect_local_image", lambda image: SimpleNamespace(id="id"))
    monkeypatch.setattr(
        uploads, "push_images", lambda _, images, built, pending: steps.extend(f"push {name}" for name in images) or []
    )
    return steps


@pytest.mark.parametrize(
    ("service", "options", "expected"),
    [({"build": "."}, (), ["build", "push x"]), ({"build": "."}, ("--no-build",), ["push x"]), ({}, (), ["push x"])],
)
def test_up_supplies_the_image_again(coordinator, steps, service, options, expected):
    write({"web": {"image": "x", **service}})
    run(coordinator, "compose", "up", *options)
    assert steps == expected


@pytest.mark.parametrize(("service", "action"), [({"build": "."}, "built"), ({}, "pushed")])
def test_plan_shows_the_step(coordinator, steps, service, action):
    write({"web": {"image": "x", **service}})
    output = run(coordinator, "compose", "plan").stdout
    assert f"image x would be {action} again, because no " in output
    assert steps == []


def test_up_warns_if_it_cannot_supply_the_image(coordinator, steps, monkeypatch):
    monkeypatch.setattr(docker_cli, "find_image", lambda image: None)
    write({"web": {"image": "x"}})
    assert "Run `cloudless image push x -n shop`" in run(coordinator, "compose", "up").stderr


@pytest.mark.parametrize("local", [None, {"Id": "stale"}])
@pytest.mark.parametrize("service", [{"build": "."}, {}])
def test_no_build_keeps_the_pushed_version(coordinator, steps, monkeypatch, service, local):
    monkeypatch.setattr(docker_cli, "find_image", lambda image: local)
    write({"web": {"image": "x", **service}})
    assert "no node has image x" in run(coordinator, "compose", "up", "--no-build").stderr
    assert steps == []
    assert any(
        isinstance(sent, workload_pb2.ApplyWorkloadRequest) and not sent.dry_run for sent in coordinator.requests
    )


@pytest.mark.parametrize(
    ("command", "local_id", "expected"),
    [("up", "edited", []), ("plan", "edited", []), ("up", "id", ["push x"]), ("up --build", "id", ["build", "push x"])],
)
def test_an_image_on_unreachable_nodes_is_built_only_on_request(
    coordinator, steps, monkeypatch, command, local_id, expected
):
    list_unavailable_image(coordinator, lost=False)
    monkeypatch.setattr(docker_cli, "find_image", lambda image: {"Id": local_id})
    write({"web": {"image": "x", "build": "."}})
    result = run(coordinator, "compose", *command.split())
    assert steps == expected
    assert "would be built" not in result.stdout
    warnings = re.findall(r"all nodes that store image x are unreachable.*use --build", result.stderr)
    assert len(warnings) == (0 if expected else 1)


@pytest.mark.parametrize(("service", "remedy"), [({"build": "."}, "use --build"), ({}, "run `cloudless image push x")])
def test_up_warns_if_it_does_not_push_a_different_local_image(coordinator, steps, service, remedy):
    image = {"kind": objects_pb2.ARTIFACT_KIND_IMAGE, "name": "x:latest", "image_id": "other", "node_ids": ["n1"]}
    coordinator.answer(rpc_catalog.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[image]))
    write({"web": {"image": "x", **service}})
    assert f"is not deployed; to deploy it, {remedy}" in run(coordinator, "compose", "up").stderr
    assert steps == []


@pytest.mark.parametrize("policy", ["always", "daily", "missing"])
def test_plan_shows_a_pull_only_if_the_tag_has_moved(coordinator, cluster, compose, policy):
    coordinator.answer(rpc_catalog.LIST_RELEASES, rpc_catalog.LIST_RELEASES.response())
    write({"web": {"image": "x", "pull_policy": policy}})
    resolve = rpc_catalog.RESOLVE_IMAGES
    coordinator.answer(resolve, resolve.response(errors=["web: outage"]))
    assert ("cannot check" in compose("plan").stderr) is (policy != "missing")
    coordinator.answer(resolve, resolve.response(outdated_workloads=["web"]))
    may_pull = policy != "missing"
    assert ("a newer image of web" in compose("plan", code=int(may_pull)).stdout) is may_pull


@pytest.mark.parametrize(("service", "expected"), [({"build": "."}, True), ({}, False)])
def test_a_repeated_push_keeps_the_expiry_of_a_built_image(coordinator, steps, monkeypatch, service, expected):
    expiring = []

    def push(pusher, images, built, pending):
        expiring.extend(image in built for image in images)
        return [PushedArtifact(kind=ArtifactKind.IMAGE, namespace="shop", name="x:latest", digest="replaced")]

    coordinator.answer(
        rpc_catalog.APPLY_WORKLOAD, lambda request: accept_manifests(request) if request.dry_run else NotFound("gone")
    )
    monkeypatch.setattr(uploads, "push_images", push)
    write({"web": {"image": "x", **service}})
    run(coordinator, "compose", "up")
    assert len(expiring) > 1
    assert set(expiring) == {expected}
