"""Concurrent builds produce the same images as separate builds. They use Bake if the Docker client has buildx."""

import os
import shutil

import pytest

from cloudless.client.compose import docker_cli
from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.image_builds import build_images
from cloudless.client.compose.image_conversion import convert_images
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.errors import UserError
from tests.docker_engine import IMAGE

pytestmark = pytest.mark.docker

TEXT = '${HOME} $${x} %{if} \\ "ü"'
PROJECT = """
name: shop
services:
  base: {build: base}
  default:
    build:
      context: ../outside
      target: first
      args: {TEXT: '%s'}
      labels: {"a%%{b}": c}
  web: {build: web}
  api: {build: {context: web, dockerfile: api.Dockerfile}}
"""


@pytest.fixture
def build(docker_daemon, tmp_path, monkeypatch):
    """Return a function that builds the project, and returns the ID of each image."""
    files = {
        "shop/compose.yaml": PROJECT % TEXT.replace("$", "$$"),
        "shop/base/Dockerfile": f"FROM {IMAGE}\nCOPY version /\n",
        "shop/base/version": "1",
        "outside/Dockerfile": f"FROM {IMAGE} AS first\nARG TEXT\nENV TEXT=$TEXT\nFROM scratch\n",
        "shop/web/Dockerfile": "FROM shop-base\nENV ROLE=web\n",
        "shop/web/api.Dockerfile": "FROM shop-base\nENV ROLE=api\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    if not os.environ.get("TEST_DOCKER"):
        (tmp_path / "docker").symlink_to(shutil.which("docker", path="/usr/bin") or shutil.which("docker"))
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("DOCKER_HOST", docker_daemon.host)
    monkeypatch.chdir(tmp_path / "shop")

    def build(*, concurrently):
        builds = convert_images(ProjectOptions(), ["base", "default", "web", "api"])[1].prerequisites.builds.values()
        images = build_images(builds, {}, Hooks(), concurrently=concurrently)
        return {image: docker_cli.find_image(image)["Id"] for image in images}

    return build


def test_the_images_have_their_settings_and_the_current_version_of_their_base(build, tmp_path):
    old = build(concurrently=False)
    (tmp_path / "shop/base/version").write_text("2")
    new = build(concurrently=True)
    assert [image for image in old if old[image] == new[image]] == ["shop-default"]
    assert build(concurrently=False) == new
    config = docker_cli.find_image("shop-default")["Config"]
    assert f"TEXT={TEXT}" in config["Env"]
    assert config["Labels"] == {"a%{b}": "c"}
    assert docker_cli.run("run", "--rm", "--network=none", "shop-api", "cat", "/version") == "2"


def test_a_failed_build_shows_its_cause(build, tmp_path):
    (tmp_path / "shop/base/version").unlink()
    with pytest.raises(UserError, match=r"(?s)the build of base.* failed.*version"):
        build(concurrently=True)
