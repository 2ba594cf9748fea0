"""`compose exec|run`: run a command with what a service has."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    chosen,
    open_chosen,
    read_variables,
    same_project_option,
    wait_option,
    yes_option,
)
from cloudless.cli.options.global_options import current

_REST_IS_THE_COMMAND = {"allow_interspersed_args": False}


def _call_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        click.option("--env", "-e", multiple=True, metavar="NAME=VALUE", help="Set a variable; may be repeated."),
        click.option("--workdir", "-w", default="", metavar="DIR", help="Directory to run in."),
        click.option("--no-TTY", "--no-tty", "-T", "no_tty", is_flag=True, help="No terminal, also if this is one."),
        click.option("--tty", "-t", is_flag=True, expose_value=False, hidden=True),
        click.option("--interactive/--no-interactive", "-i", default=True, help="Pass standard input. Default: yes."),
    ):
        command = option(command)
    return command


@click.command("exec", cls=ProjectCommand, context_settings=_REST_IS_THE_COMMAND)
@_call_options
@click.option("--index", type=click.IntRange(min=1), help="Which replica, from 1. Default: the first that runs.")
@click.option("--user", "-u", hidden=True)
@same_project_option
@click.argument("service")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND…")
@click.pass_context
def exec_(ctx: click.Context, /, service: str, command: tuple[str, ...], index: int | None, **given: Any) -> None:
    """Run COMMAND in a running task of SERVICE, and exit with its exit code.

    --env needs `env` in the image, --workdir needs `sh`.
    """
    from cloudless.cli.operations.exec import find_running, run_command

    if given["user"]:
        raise click.UsageError(
            "a command runs as its task's user; `cloudless compose run --user` has a task of its own"
        )
    command = _without_dashes(command)
    if not command:
        raise click.UsageError("give the COMMAND to run")
    if variables := read_variables(given["env"]):
        command = ("env", *(f"{name}={value}" for name, value in variables.items()), *command)
    if given["workdir"]:
        command = ("sh", "-c", 'cd "$0" && exec "$@"', given["workdir"], *command)
    terminal = not given["no_tty"] and sys.stdin.isatty() and sys.stdout.isatty()
    with current().client() as client:
        record = open_chosen(client).choose([service])[service].record
        task_id = find_running(client, record.namespace, record.name, index - 1 if index else None)
        ctx.exit(run_command(client, task_id, command, stdin=given["interactive"], terminal=terminal))


@click.command("run", cls=ProjectCommand, context_settings=_REST_IS_THE_COMMAND)
@_call_options
@click.option("--user", "-u", default="", metavar="USER[:GROUP]", help="Run as this user.")
@click.option("--entrypoint", metavar="COMMAND", help="Instead of the entrypoint of service and image.")
@click.option("--no-deps", is_flag=True, help="Do not start the services that it depends on.")
@click.option("--build", is_flag=True, help="Build the images, also if the cluster has them.")
@click.option("--rm", is_flag=True, expose_value=False, help="The task is always removed.")
@yes_option
@same_project_option
@wait_option
@click.argument("service")
@click.argument("command", nargs=-1, metavar="[COMMAND]…")
@click.pass_context
def run(ctx: click.Context, /, service: str, command: tuple[str, ...], **given: Any) -> None:
    """Run COMMAND once with the settings of SERVICE, but without its ports and routes; exit with its exit code.

    With a terminal, pipe or file as input it is not the container's first process. That needs `sleep` in the image, and
    the image on this machine or an entrypoint that is given. With --no-interactive it is the first, and has no input.
    """
    from cloudless.cli.compose.deployment import Deployment, Wish
    from cloudless.cli.compose.one_off import Call, run_once

    wish = Wish(services=[service], with_awaited=not given["no_deps"], build=given["build"] or None)
    call = Call(
        service=service,
        command=_without_dashes(command),
        entrypoint=None if given["entrypoint"] is None else _split(given["entrypoint"]),
        env=read_variables(given["env"]),
        user=given["user"],
        workdir=given["workdir"],
        interactive=given["interactive"],
        terminal=not given["no_tty"],
        assume_yes=given["yes"],
    )
    with current().client() as client:
        ctx.exit(run_once(Deployment(client, chosen(), wish), call, given["wait_timeout"]))


def _without_dashes(command: tuple[str, ...]) -> tuple[str, ...]:
    return command[1:] if command[:1] == ("--",) else command


def _split(entrypoint: str) -> list[str]:
    import shlex

    try:
        return shlex.split(entrypoint)
    except ValueError as error:
        raise click.BadParameter(str(error).lower(), param_hint="--entrypoint") from error
