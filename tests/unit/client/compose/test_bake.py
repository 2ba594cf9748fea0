"""Only builds that cannot affect each other run concurrently."""

import pytest

from cloudless.client.compose.bake import split_into_batches
from cloudless.core.compose.convert.inputs_and_outputs import Build


@pytest.fixture
def plan(tmp_path):
    def plan(service, dockerfile="FROM debian:13", *options, image=""):
        path, image = tmp_path / service, image or f"shop-{service}"
        path.write_text(dockerfile)
        arguments = ("--tag", image, "--file", str(path), *options, "--", str(tmp_path))
        return Build(service=service, image=image, arguments=arguments)

    return plan


def split(*builds):
    return [" ".join(build.service for build in batch) for batch in split_into_batches(builds)]


@pytest.mark.parametrize(
    "dockerfile",
    [
        "ARG VERSION=24\nFROM node:${VERSION}-slim AS build\nFROM nginx\nCOPY --from=build /app /shop-base",
        "FROM --platform=$BUILDPLATFORM golang@sha256:0123",
        "FROM shop-base-2",
    ],
)
def test_independent_builds_share_a_batch(plan, dockerfile):
    assert split(plan("base"), plan("web", dockerfile, "--build-arg=A=b", "--platform=linux/amd64")) == ["base web"]


@pytest.mark.parametrize(
    "dockerfile",
    [
        "FROM shop-base",
        "\ufefffrom --platform=linux/amd64 docker.io/library/shop-base:latest AS base",
        "FROM debian\nCOPY --from=shop-base /app /app",
        'FROM debian\nCOPY --from="shop-base" /app /app',
        "FROM debian\nRUN --mount=type=bind,from=shop-base,target=/base make",
        "ARG BASE\nFROM ${BASE:-debian:13}",
        "FROM \\\n  shop-base",
        "FROM --platform=linux/amd64 \\\r\n  shop-base",
    ],
)
def test_a_build_that_may_use_another_image_keeps_its_order(plan, dockerfile):
    assert split(plan("base"), plan("web", dockerfile)) == ["base", "web"]
    assert split(plan("web", dockerfile), plan("base")) == ["web", "base"]


def test_every_tag_of_a_build_counts(plan):
    base = plan("base", "FROM debian", "--tag=localhost:5000/team/runtime:1")
    assert split(base, plan("web", "FROM localhost:5000/team/runtime:1"), plan("api")) == ["base", "web api"]
    assert split(plan("web", image="app"), plan("api", image="app")) == ["web", "api"]
    assert split(plan("web", image="app:web"), plan("api", image="app:api")) == ["web api"]


@pytest.mark.parametrize("option", ["--secret=id=key,env=KEY", "--build-arg=FROM_SHELL", "--file=-", "--file=/missing"])
def test_a_build_with_other_options_runs_alone(plan, option):
    assert split(plan("a"), plan("b"), plan("web", "FROM debian", option), plan("c")) == ["a b", "web", "c"]
