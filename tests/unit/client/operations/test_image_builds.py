"""How `docker build` is called, and how its result is verified."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.client.compose import docker_cli
from cloudless.client.compose.project_resources import build_images
from cloudless.client.operations.artifacts import docker_socket
from cloudless.core.compose.convert.inputs_and_outputs import Build
from cloudless.errors import Conflict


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


@pytest.fixture
def build(tmp_path, monkeypatch):
    """Run a build after which the image's tag refers to `tagged_id`. Return the arguments of `docker build`."""
    monkeypatch.setenv("PATH", str(tmp_path))

    def build(tagged_id, usage="docker buildx build"):
        (tmp_path / "docker").write_text(f"""#!/bin/sh
for word; do case $word in
  --help) echo "Usage: {usage}"; exit ;;
  inspect) echo '[{{"Id": "{tagged_id}"}}]'; exit ;;
  --metadata-file=*) echo '{{"containerimage.digest": "manifest", "containerimage.config.digest": "config"}}' \\
    >"${{word#*=}}" ;;
esac; done
echo "$@" >"{tmp_path}/arguments"
""")
        (tmp_path / "docker").chmod(0o755)
        docker_cli.build("web", plan("web", "--cache-from=cache", "--cache-to=cache").arguments, "", {}, None)
        return (tmp_path / "arguments").read_text().split()

    return build


@pytest.mark.parametrize("tagged_id", ["manifest", "config"])
def test_buildx_loads_the_image_into_either_store(build, tagged_id):
    assert {"--load", "--cache-from=cache", "--cache-to=cache"} <= set(build(tagged_id))


def test_an_image_is_inspected_once_under_all_names_and_again_after_a_build(build, monkeypatch):
    tags = ["shop-web:latest", "shop-api:latest"]
    inspect = Mock(side_effect=[{"Id": image_id, "RepoTags": tags} for image_id in ("old", "config", "later")])
    monkeypatch.setattr(docker_socket, "find_docker_socket", lambda: SimpleNamespace(inspect=inspect))
    with docker_socket.reuse_inspections():
        assert docker_cli.find_image("shop-api")["Id"] == "old"
        build("unused")
        assert docker_cli.find_image("shop-api")["Id"] == "config"
    assert docker_cli.find_image("shop-api")["Id"] == "later"


def test_a_tag_that_refers_to_another_build_is_an_error(build):
    with pytest.raises(Conflict, match="shop-web is not the image that was just built"):
        build("previous")


def test_an_older_client_gets_no_buildx_options(build):
    assert build("config", usage="docker build") == ["build", "--tag", "shop-web", "--cache-from=cache", "--", "/app"]
