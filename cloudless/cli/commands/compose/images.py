"""`compose build|pull`: bring the images of services to the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    chosen,
    same_project_option,
    services_argument,
    wait_option,
)
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.core.compose.convert.values import Conversion
    from cloudless.core.compose.project import Project

_OF_IMAGES = ("build", "image", "platform", "pull_policy")


@click.command("build", cls=ProjectCommand)
@services_argument
@click.option("--no-cache", is_flag=True, help="Run every step anew.")
@click.option("--pull", is_flag=True, help="Fetch the base images anew.")
@click.option("--build-arg", "arguments", multiple=True, metavar="NAME=VALUE", help="May be repeated.")
@click.option("--push/--no-push", default=True, help="Push them to the cluster, not to a registry. Default: yes.")
@same_project_option
def build(services: tuple[str, ...], no_cache: bool, pull: bool, arguments: tuple[str, ...], push: bool) -> None:
    """Build the images of the services with this machine's Docker, and push them. The next `up` rolls them out."""
    from cloudless.cli.compose.identity.ownership import open_project
    from cloudless.cli.compose.supplies import build_images, push_images
    from cloudless.cli.output.formats import show_done

    project, conversion = _convert_images(services)
    options = ["--no-cache"] * no_cache + ["--pull"] * pull + [f"--build-arg={one}" for one in arguments]
    images = build_images(conversion.needs.builds.values(), project.variables, options)
    if not images:
        return click.echo("nothing to build: no service has `build`", err=True)
    if push:
        with current().client() as client:
            open_project(client, chosen(), project)
            push_images(client, conversion.namespace, images)
    for image in images:
        show_done(current(), "image", image, "built and pushed" if push else "built")


@click.command("pull", cls=ProjectCommand)
@services_argument
@same_project_option
@wait_option
def pull(services: tuple[str, ...], wait_timeout: float) -> None:
    """Have every node that may run a service fetch its image anew. `restart` then starts tasks of the new one."""
    from cloudless.cli.compose.identity.ownership import open_project
    from cloudless.cli.compose.pulling import pull_images
    from cloudless.cli.compose.supplies import observe_stock

    project, conversion = _convert_images(services)
    with current().client() as client:
        open_project(client, chosen(), project)
        pull_images(client, conversion, observe_stock(client, conversion.namespace), wait_timeout)


def _convert_images(services: tuple[str, ...]) -> tuple[Project, Conversion]:
    """Convert the project; only a line about an image keeps these commands from their work."""
    from dataclasses import replace

    from cloudless.cli.compose.converted import convert, narrow, require_accepted
    from cloudless.cli.compose.facts import observe_files

    project = chosen().load(services)
    conversion = narrow(convert(project, observe_files(chosen(), project)), services, with_awaited=False)
    about = tuple(one for one in conversion.refused if len(one.path) > 2 and one.path[2] in _OF_IMAGES)
    require_accepted(replace(conversion, verdicts=about))
    return project, conversion
