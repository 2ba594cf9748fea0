"""How `docker build` is called, and how its result is verified."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.client.compose import docker_cli, local_images
from cloudless.client.compose.image_builds import build_images
from cloudless.client.operations.artifacts import docker_socket
from cloudless.core.compose.convert.inputs_and_outputs import Build
from cloudless.errors import Conflict, UserError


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


@pytest.fixture
def docker(tmp_path, monkeypatch):
    """A Docker 26 client, which has buildx while the file `plugin` exists. `calls` returns the new command lines."""
    plugin, log = tmp_path / "cli-plugins" / "docker-buildx", tmp_path / "log"
    plugin.parent.mkdir()
    for name in ("PATH", "DOCKER_CONFIG", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    (tmp_path / "docker").write_text(f"""#!/bin/sh
echo "$@" >>"{log}"
case $1 in
  --version) echo "Docker version 26.1.5+dfsg1, build a72d7cd" ;;
  buildx) test -e "{plugin}" ;;
  manifest) echo "{{}}" ;;
  build) case "$DOCKER_BUILDKIT $*" in 1*|*--load*|*--target=fails*) test -e "{plugin}" ;; esac ;;
esac
""")
    (tmp_path / "docker").chmod(0o755)

    def calls():
        lines = log.read_text().splitlines()
        log.write_text("")
        return lines

    return SimpleNamespace(plugin=plugin, calls=calls)


def build_web(*options, dockerfile=""):
    docker_cli.build("web", plan("web", *options).arguments, dockerfile, {}, None)


def test_without_buildx_the_legacy_builder_is_used(docker, monkeypatch):
    monkeypatch.setenv("DOCKER_BUILDKIT", "1")
    caches = ("--cache-from=shop-web", "--cache-from=type=gha", "--cache-to=type=gha")
    build_web(*caches, dockerfile="FROM base\n# RUN <<EOF\nRUN echo $((1<<N)) $((1 << 2)) && bash -c 'cat <<<text'")
    assert docker.calls()[-1] == "build --force-rm --tag shop-web --cache-from=shop-web -- /app"


def test_without_buildx_the_registry_is_still_checked(docker):
    assert local_images._is_in_registry("shop@sha256:1")
    assert docker.calls()[-1] == "manifest inspect -- shop@sha256:1"


def test_buildx_is_detected_once_and_again_after_its_installation_or_removal(docker):
    assert docker_cli.detect_builder() is docker_cli.Builder.LEGACY
    docker.plugin.touch()
    assert docker_cli.detect_builder() is docker_cli.Builder.BUILDX
    docker.calls()
    build_web()
    assert [call.split()[:2] for call in docker.calls()] == [["build", "--load"]]
    docker.plugin.unlink()
    assert docker_cli.detect_builder() is docker_cli.Builder.LEGACY


@pytest.mark.parametrize(
    ("options", "dockerfile", "message"),
    [
        (["--secret=id=a,env=A", "--secret=id=b,env=B", "--ssh=default"], "", "uses `secrets` and `ssh`$"),
        ([], "FROM base\nRUN <<EOF\ntouch /a\nEOF", "uses a here-document"),
        ([], "FROM base\nrun true && \\\n  cat <<-'END' >/a\ntext\nEND", "uses a here-document"),
        (["--target=fails"], "", "the build of web failed"),
    ],
)
def test_a_build_that_needs_buildx_names_the_package(docker, options, dockerfile, message):
    with pytest.raises(UserError) as raised:
        build_web(*options, dockerfile=dockerfile)
    assert re.search(message, raised.value.message)
    assert "`docker-buildx`" in raised.value.hint


def test_the_legacy_builder_does_not_copy_the_files_that_a_dockerfile_excludes(docker, tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM base\nCOPY . .")
    (tmp_path / "Dockerfile.dockerignore").write_text(".env")
    with pytest.raises(UserError, match=r"uses Dockerfile\.dockerignore"):
        build_web("--file", str(tmp_path / "Dockerfile"))
