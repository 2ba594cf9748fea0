"""Build the images of a project with the local Docker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from cloudless.client.compose import bake, docker_cli
from cloudless.client.compose.hooks import Hooks
from cloudless.client.progress import report
from cloudless.client.transport.read_cache import forget_reads
from cloudless.core.compose.convert.inputs_and_outputs import Build
from cloudless.core.compose.plan.builds import group_builds


def build_images(
    builds: Iterable[Build],
    variables: Mapping[str, str],
    hooks: Hooks,
    options: Sequence[str] = (),
    before_next_build: Callable[[str], None] = lambda image: None,
    *,
    concurrently: bool = False,
) -> list[str]:
    """Build the images and return their names. `options` is passed to `docker build`.

    Services whose builds differ only in the image name share one build. Between two calls of Docker,
    `before_next_build` receives the images that were just built.
    """
    groups = {group[0].service: group for group in group_builds(builds)}
    merged = [_merge(group, options) for group in groups.values()]
    can_bake = concurrently and len(merged) > 1 and docker_cli.detect_builder() is docker_cli.Builder.BUILDX
    finished: Sequence[Build] = ()
    for batch in bake.split_into_batches(merged) if can_bake else ([build] for build in merged):
        for build in finished:
            before_next_build(groups[build.service][-1].image)
        services = ", ".join(member.service for build in batch for member in groups[build.service])
        report(f"building {services}")
        if len(batch) == 1:
            docker_cli.build(services, batch[0].arguments, batch[0].dockerfile, variables, hooks.build_output_fd)
        else:
            images = {build.service: build.image for build in batch}
            docker_cli.bake(images, bake.build_definition(batch), variables, hooks.build_output_fd)
        forget_reads()
        finished = batch
    return list(dict.fromkeys(build.image for group in groups.values() for build in group))


def _merge(group: Sequence[Build], options: Sequence[str]) -> Build:
    """Return one build that tags its result with all image names of the group."""
    first = group[0]
    *arguments, dashes, context = first.arguments
    names = dict.fromkeys(build.image for build in group)
    tags = [f"--tag={name}" for name in names if name != first.image]
    return replace(first, arguments=(*arguments, *tags, *options, dashes, context))
