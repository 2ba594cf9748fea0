"""The `compose exec` and `compose run` commands, which run a command in a service's container."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    accept_option,
    get_project_selection,
    index_option,
    open_selected_project,
    read_variables,
    same_project_option,
    wait_option,
)
from cloudless.cli.commands.compose.secrets_option import secrets_option
from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client

_NO_INTERSPERSED_ARGS = {"allow_interspersed_args": False}


def _command_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        click.option(
            "--env", "-e", multiple=True, metavar="NAME=VALUE", help="Set an environment variable. Can be repeated."
        ),
        click.option("--workdir", "-w", default="", metavar="DIR", help="Working directory for the command."),
        click.option("--no-TTY", "--no-tty", "-T", "no_tty", is_flag=True, help="Do not allocate a pseudo-TTY."),
        click.option("--tty", "-t", is_flag=True, expose_value=False, hidden=True),
        click.option("--interactive/--no-interactive", "-i", default=True, help="Attach standard input. Default: yes."),
    ):
        command = option(command)
    return command


@click.command("exec", cls=ProjectCommand, context_settings=_NO_INTERSPERSED_ARGS)
@_command_options
@index_option("Default: the first running replica.")
@click.option("--user", "-u", default="", metavar="USER[:GROUP]", help="Run as this user of the container.")
@click.option(
    "--at",
    metavar="TIME",
    help="Run in a temporary copy of the service with its data from this time, such as 2h or '2026-03-01 14:30'.",
)
@same_project_option
@click.argument("service")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND…")
@click.pass_context
def exec_(ctx: click.Context, /, service: str, command: tuple[str, ...], index: int | None, **params: Any) -> None:
    """Run COMMAND in a running container of SERVICE and exit with the command's exit code.

    With --at, the copy is restored from the backups, has no network, and is deleted afterward. It starts the service's
    own command only if that is a database server.

    --env requires `env` in the image, and --workdir requires `sh`.
    """
    from cloudless.cli.interaction.exec import run_command
    from cloudless.cli.options.volume_backups import parse_at_ms
    from cloudless.client.operations.tasks.queries import find_running_task, list_tasks
    from cloudless.client.transport.read_cache import reuse_reads
    from cloudless.core.compose.names import to_object_name

    command = _strip_separator(command)
    if not command:
        raise click.UsageError("specify the COMMAND to run")
    if variables := read_variables(params["env"]):
        command = ("env", *(f"{name}={value}" for name, value in variables.items()), *command)
    if params["workdir"]:
        command = ("sh", "-c", 'cd "$0" && exec "$@"', params["workdir"], *command)
    terminal = not params["no_tty"] and sys.stdin.isatty() and sys.stdout.isatty()
    at_ms, slot = parse_at_ms(params["at"]), index - 1 if index else None
    with current().client() as client:
        with reuse_reads():
            project = open_selected_project(client, partial(list_tasks, workload=to_object_name(service)))
            record = (project.select_for_copy(service) if at_ms else project.select([service])[service]).record
            task_id = "" if at_ms else find_running_task(client, record.namespace, record.name, slot)

        def run_in(task_id: str) -> int:
            stdin, user = params["interactive"], params["user"]
            return run_command(client, task_id, command, stdin=stdin, terminal=terminal, user=user)

        if at_ms:
            ctx.exit(_run_in_copy(client, record.namespace, record.name, at_ms, slot or 0, run_in))
        ctx.exit(run_in(task_id))


def _run_in_copy(client: Client, namespace: str, name: str, at_ms: int, slot: int, run_in: Callable[[str], int]) -> int:
    from cloudless.cli.compose.signal_handling import clean_up_before_termination
    from cloudless.client.operations import service_copies

    with clean_up_before_termination(), service_copies.open_copy(client, namespace, name, at_ms, slot) as copy:
        exit_code = run_in(service_copies.wait_until_usable(client, copy))
        if exit_code:
            service_copies.warn_if_stopped(client, copy)
        return exit_code


@click.command("run", cls=ProjectCommand, context_settings=_NO_INTERSPERSED_ARGS)
@_command_options
@click.option("--user", "-u", default="", metavar="USER[:GROUP]", help="Run as this user.")
@click.option("--entrypoint", metavar="COMMAND", help="Override the entrypoint of the service and the image.")
@click.option(
    "--volume",
    "-v",
    multiple=True,
    metavar="SOURCE:TARGET[:ro]",
    help="Mount a volume or path, as in the Compose file. Can be repeated.",
)
@click.option("--service-ports", "-P", is_flag=True, help="Publish the service's ports.")
@click.option("--no-deps", is_flag=True, help="Do not start the service's dependencies.")
@click.option("--build", is_flag=True, help="Build the images even if they already exist in the cluster.")
@click.option(
    "--rm",
    is_flag=True,
    expose_value=False,
    help="This option has no effect, because the one-off container is always removed.",
)
@yes_option
@accept_option
@secrets_option
@same_project_option
@wait_option
@click.argument("service")
@click.argument("command", nargs=-1, metavar="[COMMAND]…")
@click.pass_context
def run(ctx: click.Context, /, service: str, command: tuple[str, ...], **params: Any) -> None:
    """Run a one-off COMMAND with the settings of SERVICE.

    The container does not get the service's routes, and gets its ports only with --service-ports. The CLI exits with
    the command's exit code.

    The command is not the container's main process if standard input is a terminal, pipe or file, or if the output
    goes to a file or, with -T, to a pipe. This mode requires `sleep` in the image, and either a local copy of the image
    or an explicit entrypoint. With --no-interactive, the command is the main process, has no standard input and can
    print only text.
    """
    from cloudless.cli.compose.run import run_once
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.client.compose.deployment.conversion import ServiceSelection
    from cloudless.client.compose.deployment.preparation import prepare_deployment
    from cloudless.client.compose.run import RunOptions
    from cloudless.client.transport.read_cache import reuse_reads

    request = ServiceSelection(
        services=[service],
        with_exec_jobs=False,
        rebuild_reverted=False,
        with_dependencies=not params["no_deps"],
        build=params["build"] or None,
    )
    call = RunOptions(
        service=service,
        command=_strip_separator(command),
        entrypoint=None if params["entrypoint"] is None else _split_entrypoint(params["entrypoint"]),
        env=read_variables(params["env"]),
        user=params["user"],
        workdir=params["workdir"],
        volumes=params["volume"],
        service_ports=params["service_ports"],
        timeout_s=params["wait_timeout"],
        assume_yes=params["yes"],
    )
    with current().client() as client, reuse_reads():
        invocation, prepared = prepare_deployment(client, get_project_selection(), request, TerminalHooks())
        ctx.exit(run_once(invocation, prepared, call, interactive=params["interactive"], terminal=not params["no_tty"]))


def _strip_separator(command: tuple[str, ...]) -> tuple[str, ...]:
    return command[1:] if command[:1] == ("--",) else command


def _split_entrypoint(entrypoint: str) -> list[str]:
    import shlex

    try:
        return shlex.split(entrypoint)
    except ValueError as error:
        raise click.BadParameter(str(error).lower(), param_hint="--entrypoint") from error
