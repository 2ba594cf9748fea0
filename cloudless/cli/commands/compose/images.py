"""The `compose build` and `compose pull` commands, which make service images available in the cluster."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    get_project_selection,
    same_project_option,
    services_argument,
    wait_option,
)
from cloudless.cli.options.global_options import current
from cloudless.errors import ImageMissing


@click.command("build", cls=ProjectCommand)
@services_argument
@click.option("--no-cache", is_flag=True, help="Do not use the build cache.")
@click.option("--pull", is_flag=True, help="Always pull the base images.")
@click.option(
    "--build-arg", "arguments", multiple=True, metavar="NAME=VALUE", help="Set a build argument. Can be repeated."
)
@click.option(
    "--push/--no-push", default=True, help="Push the images to the cluster (not to a registry). Default: yes."
)
@click.option("--quiet", "-q", is_flag=True, help="Hide the build output.")
@click.option("--ssh", multiple=True, metavar="ID[=PATH]", help="Make an SSH agent or key available to the build.")
@click.option("--builder", metavar="NAME", help="Use this Docker builder.")
@click.option("--memory", "-m", metavar="BYTES", help="Memory limit for the build.")
@same_project_option
def build(services: tuple[str, ...], arguments: tuple[str, ...], push: bool, **params: Any) -> None:
    """Build the service images with the local Docker daemon and push them to the cluster.

    The next `up` rolls out the new images.
    """
    from cloudless.cli.compose.signal_handling import clean_up_before_termination
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.identity.project_name_conflicts import open_project
    from cloudless.client.compose.image_builds import build_images
    from cloudless.client.compose.image_conversion import convert_images
    from cloudless.client.compose.image_platforms import read_platforms
    from cloudless.client.compose.project_resources import push_images
    from cloudless.client.compose.releases.previews import resolve_preview

    if get_project_selection().preview:  # A build argument can contain its URL.
        with current().client() as client:
            resolve_preview(client, get_project_selection())
    project, conversion = convert_images(get_project_selection(), services)
    options = [
        *(f"--{name.replace('_', '-')}" for name in ("no_cache", "pull", "quiet") if params.get(name)),
        *(f"--{name}={params.get(name)}" for name in ("builder", "memory") if params.get(name)),
        *(f"--ssh={value}" for value in params["ssh"]),
        *(f"--build-arg={argument}" for argument in arguments),
    ]
    builds = conversion.prerequisites.builds.values()
    if not builds:
        return click.echo("nothing to build: no service has a `build` section", err=True)
    if push:
        with current().client() as client:
            open_project(client, get_project_selection(), project)
            platforms = read_platforms(client, conversion.namespace, conversion)
            images = build_images(
                platforms.add_to_builds(builds),
                project.variables,
                TerminalHooks(),
                options,
                concurrently=platforms.builds_concurrently,
            )
            with clean_up_before_termination(), platforms.create_pusher(client) as pusher:
                platforms.check_local(pusher, images)
                push_images(pusher, images)
    else:
        images = build_images(builds, project.variables, TerminalHooks(), options)
    for image in images:
        show_done(current(), "image", image, "built and pushed" if push else "built")


@click.command("pull", cls=ProjectCommand)
@services_argument
@click.option("--ignore-pull-failures", is_flag=True, help="Exit with 0 even if a node cannot pull an image.")
@same_project_option
@wait_option
def pull(services: tuple[str, ...], ignore_pull_failures: bool, wait_timeout: float) -> None:
    """Pull the service images on every node that can run the services.

    Run `up` afterwards to deploy the new images.
    """
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.client.compose.identity.project_name_conflicts import open_project
    from cloudless.client.compose.image_conversion import convert_images
    from cloudless.client.compose.pull import pull_images

    project, conversion = convert_images(get_project_selection(), services)
    with current().client() as client:
        open_project(client, get_project_selection(), project)
        try:
            pulled = pull_images(
                client, conversion, wait_timeout, TerminalHooks(), is_preview=bool(get_project_selection().preview)
            )
        except ImageMissing as error:
            if not ignore_pull_failures:
                raise
            return click.echo(f"warning: {error.message}", err=True)
    if pulled:
        click.echo(
            "running containers keep their current image; run `cloudless compose up -d` to deploy the new image",
            err=True,
        )
