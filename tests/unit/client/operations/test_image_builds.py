"""Services that share a Dockerfile are built once."""

from types import SimpleNamespace

from cloudless.client.compose.local_docker import docker_cli
from cloudless.client.compose.project_resources import build_images
from cloudless.core.compose.convert.inputs_and_outputs import Build


def plan(service, *options, image="", dockerfile=""):
    image = image or f"shop-{service}"
    return Build(
        service=service, image=image, arguments=("--tag", image, *options, "--", "/app"), dockerfile=dockerfile
    )


def test_builds_that_differ_only_in_the_image_name_are_combined(monkeypatch):
    commands = []
    monkeypatch.setattr(docker_cli, "build", lambda services, arguments, *_: commands.append((services, arguments)))
    builds = [
        plan("web"),
        plan("tests", "--target=tests"),
        plan("worker"),
        plan("cron", image="shop-worker"),
        plan("inline", dockerfile="FROM scratch"),
    ]
    exported = []
    images = build_images(builds, {}, SimpleNamespace(build_output_fd=None), ["--pull"], exported.append)
    assert exported == ["shop-worker", "shop-tests"]
    assert images == ["shop-web", "shop-worker", "shop-tests", "shop-inline"]
    assert commands == [
        ("web, worker, cron", ("--tag", "shop-web", "--tag=shop-worker", "--pull", "--", "/app")),
        ("tests", ("--tag", "shop-tests", "--target=tests", "--pull", "--", "/app")),
        ("inline", ("--tag", "shop-inline", "--pull", "--", "/app")),
    ]
