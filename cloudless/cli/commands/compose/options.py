"""The command classes and the shared options of the `compose` commands."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from cloudless.cli.commands.compose.docker_options import build_ignored_options, parse_docker_arguments
from cloudless.cli.compose.target_line import confirm_drill, print_target
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.compose_project import build_project_options, get_selection
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, connect_early
from cloudless.cli.options.help import ExpertOption
from cloudless.cli.options.waiting import wait_timeout_option
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.errors import Denied

if TYPE_CHECKING:
    from cloudless.client.compose.deployed_project import DeployedProject
    from cloudless.client.compose.identity.target import NamespaceRead
    from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout
    from cloudless.client.transport.sync_client import Client

DEFAULT_WAIT_TIMEOUT_S = 600.0
_STOP_TIMEOUT_MAX_S = 3600
_ANNOUNCED_COMMANDS = frozenset("build cp down kill plan pull restart rm rollback run start stop up".split())
"""The commands that start by naming their cluster, project and files."""
_READ_ONLY_COMMANDS = frozenset("config convert history images logs plan port ps stats top".split())
_LOCAL_COMMANDS = frozenset({"build", "config", "convert"})
"""The commands that can work without a cluster."""


class ComposeCommand(Command):
    """A `compose` subcommand, which accepts or explains every option of the same command in Docker Compose."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += build_ignored_options(self.name or "")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return parse_docker_arguments(ctx, args, functools.partial(super().parse_args, ctx))


class ProjectCommand(ComposeCommand):
    """A `compose` subcommand that accepts the project options. `declared_params` excludes the shared options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.declared_params: tuple[click.Parameter, ...] = tuple(kwargs["params"])
        super().__init__(*args, **kwargs)
        self.params += build_project_options(frozenset(flag for parameter in self.params for flag in parameter.opts))

    def invoke(self, ctx: click.Context) -> Any:
        # Read the namespace before the context's default is applied, which would put all projects in one namespace.
        selection = get_selection(ctx)
        selection.namespace = ctx.ensure_object(Options).namespace
        if self.name in _ANNOUNCED_COMMANDS:
            selection.announce = print_target
        selection.confirm_drill = confirm_drill
        selection.is_read_only = self.name in _READ_ONLY_COMMANDS or bool(ctx.params.get("dry_run"))
        if self.name not in _LOCAL_COMMANDS:
            connect_early()
        try:
            if not selection.preview:
                return super().invoke(ctx)
            from cloudless.cli.compose.preview_hints import select_preview_in_messages

            with select_preview_in_messages(selection.preview):
                return super().invoke(ctx)
        except Denied as error:
            from cloudless.core.reason_codes import ReasonCode

            if not selection.namespace and ReasonCode.NAMESPACE_FORBIDDEN.matches(error.reason_code):
                error.hint = (
                    "the namespace is derived from the project name, which defaults to the directory name; select the "
                    "project with `-p NAME`, and an existing preview with `--preview NAME`"
                )
            raise


def get_project_selection() -> ProjectOptions:
    """Return the options that select the Compose project for the current command."""
    return get_selection(click.get_current_context())


def open_selected_project(client: Client, *later_reads: NamespaceRead) -> DeployedProject:
    """Read the deployed state of the selected Compose project, and verify that the command is allowed to modify the
    project.

    Raises Conflict if the deployed project is a different project.
    """
    from cloudless.client.compose.identity.project_name_conflicts import open_project

    choice = get_project_selection()
    return open_project(client, choice, choice.find_project(), *later_reads)[0]


def same_project_option(command: Callable[..., Any]) -> Callable[..., Any]:
    def store(ctx: click.Context, parameter: click.Parameter, value: bool) -> None:
        get_selection(ctx).same_project = value

    text = "Treat this as the same project even if it was deployed from a different location."
    flag = click.option("--same-project", cls=ExpertOption, is_flag=True, expose_value=False, callback=store, help=text)
    return flag(command)


def accept_option(command: Callable[..., Any]) -> Callable[..., Any]:
    def store(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> None:
        get_selection(ctx).accepted_risks = values

    return click.option(
        "--accept",
        type=click.Choice([kind.value for kind in RiskKind]),
        multiple=True,
        metavar="KIND",
        expose_value=False,
        callback=store,
        help="Accept one kind of risky change, such as password or older-commit. Can be repeated.",
    )(command)


def services_argument(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.argument("services", nargs=-1, metavar="[SERVICE]…")(command)


def wait_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return wait_timeout_option(DEFAULT_WAIT_TIMEOUT_S)(command)


class _SecondsRange(click.IntRange):
    """A range of seconds that also accepts a duration with a unit, such as `5s`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(Duration().convert(value, param, ctx), param, ctx)


def stop_timeout_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option(
        "--stop-timeout",
        "-t",
        type=_SecondsRange(0, _STOP_TIMEOUT_MAX_S),
        metavar="SECONDS",
        help="Time between the stop signal and SIGKILL. Default: each service's `stop_grace_period`.",
    )(command)


def read_stop_timeout(seconds: int | None) -> StopTimeout | None:
    """Return the stop timeout for the value of `-t`.

    In Docker Compose, `--timeout` is the long form of `-t`. In cloudless, it limits requests. To be safe with both
    meanings, `--timeout` after the subcommand extends a shorter grace period, but never shortens a longer one.
    """
    from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout

    ctx = click.get_current_context()
    if seconds is not None:
        return StopTimeout(seconds)
    if ctx.get_parameter_source("timeout") is ParameterSource.COMMANDLINE:
        return StopTimeout(min(ctx.ensure_object(Options).timeout_s, _STOP_TIMEOUT_MAX_S), is_minimum=True)
    return None


def index_option(default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    return click.option("--index", type=click.IntRange(min=1), help=f"Replica index, starting at 1. {default}")


def format_option(command: Callable[..., Any]) -> Callable[..., Any]:
    def store(ctx: click.Context, parameter: click.Parameter, value: str | None) -> None:
        if value not in (None, "table", "json"):
            raise click.BadParameter("use `table` or `json`; instead of a Go template, process the JSON with `jq`")
        options = ctx.ensure_object(Options)
        options.output = value or options.output

    return click.option("--format", metavar="table|json", expose_value=False, callback=store, help="Same as -o.")(
        command
    )


def read_variables(arguments: tuple[str, ...]) -> dict[str, str]:
    """Parse `NAME=VALUE` arguments into a dictionary.

    A name without a value takes its value from the environment, and is skipped if it is not set there.
    """
    import os

    pairs = (argument.partition("=") for argument in arguments)
    return {name: value if sign else os.environ[name] for name, sign, value in pairs if sign or name in os.environ}
