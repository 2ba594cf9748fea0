"""The `compose` command group and the table of its subcommands."""

from __future__ import annotations

import functools

import click

from cloudless.cli.commands.compose.docker_options import (
    build_ansi_options,
    build_ignored_options,
    parse_docker_arguments,
)
from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.compose_project import build_project_options
from cloudless.cli.options.global_options import build_options
from cloudless.cli.options.verbosity import verbose_option

_PACKAGE = "cloudless.cli.commands.compose"
_LAZY = {
    "up": (f"{_PACKAGE}.deploy:up", "Build, push and deploy the services."),
    "plan": (f"{_PACKAGE}.deploy:plan", "Show what `up` would change."),
    "down": (f"{_PACKAGE}.deploy:down", "Remove the services but keep their volumes."),
    "history": (f"{_PACKAGE}.releases:history", "List the releases of the project."),
    "rollback": (f"{_PACKAGE}.releases:rollback", "Restore all services of an earlier release."),
    "convert": (f"{_PACKAGE}.convert:convert", "Convert the Compose files to manifests."),
    "config": (f"{_PACKAGE}.convert:config", "Print the merged and interpolated Compose files."),
    "ps": (f"{_PACKAGE}.services:ps", "List the containers of the services."),
    "ls": (f"{_PACKAGE}.services:ls", "List the projects in the cluster."),
    "logs": (f"{_PACKAGE}.logs:logs", "Print service logs."),
    "stop": (f"{_PACKAGE}.services:stop", "Stop services without removing them."),
    "start": (f"{_PACKAGE}.services:start", "Start services that are stopped or have exited."),
    "restart": (f"{_PACKAGE}.services:restart", "Restart services by replacing their containers."),
    "kill": (f"{_PACKAGE}.kill_and_rm:kill", "Stop services immediately, or send them a signal."),
    "rm": (f"{_PACKAGE}.kill_and_rm:rm", "Remove services that are stopped or have exited."),
    "top": (f"{_PACKAGE}.inspection:top", "List the processes of the services."),
    "stats": (f"{_PACKAGE}.inspection:stats", "Show the CPU and memory usage of the services."),
    "port": (f"{_PACKAGE}.inspection:port", "Print the address of a published port."),
    "images": (f"{_PACKAGE}.inspection:images", "List the images of the services."),
    "cp": (f"{_PACKAGE}.copy_files:cp", "Copy files between this machine and a service."),
    "exec": (f"{_PACKAGE}.exec_and_run:exec_", "Run a command in a running container of a service."),
    "run": (f"{_PACKAGE}.exec_and_run:run", "Run a one-off command with the settings of a service."),
    "build": (f"{_PACKAGE}.images:build", "Build service images and push them to the cluster."),
    "pull": (f"{_PACKAGE}.images:pull", "Pull service images on the nodes."),
    "version": (f"{_PACKAGE}.version:version", "Print the version."),
}


class ComposeGroup(LazyGroup):
    """A group that names the alternative to each unsupported command and option of Docker Compose."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return parse_docker_arguments(ctx, args, functools.partial(super().parse_args, ctx))

    def _suggestion(self, name: str) -> str:
        from cloudless.cli.commands.compose.docker_alternatives import COMMANDS

        if name in COMMANDS:
            return f". This command of Docker Compose is not supported; {COMMANDS[name]}"
        return super()._suggestion(name)


def _print_version(ctx: click.Context, _: click.Parameter, requested: bool) -> None:
    if requested:
        from cloudless.cli.commands.compose.version import VERSION_LINE

        click.echo(VERSION_LINE)
        ctx.exit()


@click.group(
    cls=ComposeGroup,
    lazy=_LAZY,
    params=[
        *build_project_options(),
        *build_options(on_program=False),
        *build_ansi_options(),
        *build_ignored_options("compose"),
    ],
)
@click.option("--version", "-v", is_flag=True, is_eager=True, expose_value=False, hidden=True, callback=_print_version)
@verbose_option
def compose() -> None:
    """Run a Compose project on the cluster.

    The project becomes a namespace, and each service becomes a workload. An unsupported line of the Compose file is
    rejected, and `convert --explain` shows the lines that work differently. Use -n to select a different namespace.
    """
