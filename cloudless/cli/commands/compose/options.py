"""Command-line options that select the Compose project.

These options can appear before the subcommand. They can also follow it, unless the subcommand uses the same flag for
another purpose.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from cloudless.cli.commands.compose.docker_options import build_ignored_options, parse_docker_arguments
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.errors import Denied

if TYPE_CHECKING:
    from cloudless.client.compose.deployed_project import DeployedProject
    from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout
    from cloudless.client.transport.sync_client import Client

DEFAULT_WAIT_TIMEOUT_S = 600.0
_SELECTION_KEY = "cloudless.compose"
_PORT_MAX = 65_535
_STOP_TIMEOUT_MAX_S = 3600
_OPTIONS = (
    (
        ("--file", "-f"),
        "files",
        "FILE",
        "Compose file. Can be repeated. Default: compose.yaml in this or a parent directory.",
    ),
    (("--project-name", "-p"), "name", "NAME", "Project name, which also determines the namespace."),
    (
        ("--project-directory",),
        "directory",
        "DIR",
        "Base directory for relative paths. Default: the directory of the first Compose file.",
    ),
    (("--env-file",), "env_files", "FILE", "Read variables from this file instead of .env. Can be repeated."),
    (("--profile",), "profiles", "NAME", "Enable the services in this profile. Can be repeated."),
    (("--ignore",), "ignored", "KEY", "Ignore a Compose setting, such as runtime or web.cpuset. Can be repeated."),
    (("--port",), "moved_ports", "FROM=TO", "Replace the published host port FROM with port TO. Can be repeated."),
)
_SHOWN_EVERYWHERE = ("ignored", "moved_ports")


def build_project_options(taken: frozenset[str] | None = None) -> list[click.Parameter]:
    """Build the command-line options that select a Compose project. They are used by the `compose` group and by its
    subcommands.

    For a subcommand, `taken` contains the flags that the subcommand already uses.
    """
    return [
        click.Option(
            [*(flag for flag in flags if flag not in (taken or ())), field],
            multiple=True,
            expose_value=False,
            callback=_store_option,
            metavar=metavar,
            help=text,
            hidden=taken is not None and field not in _SHOWN_EVERYWHERE,
        )
        for flags, field, metavar, text in _OPTIONS
    ]


class ComposeCommand(Command):
    """A `compose` subcommand, which accepts or explains every option of the same command in Docker Compose."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += build_ignored_options(self.name or "")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return parse_docker_arguments(ctx, args, functools.partial(super().parse_args, ctx))


class ProjectCommand(ComposeCommand):
    """A `compose` subcommand that accepts the project options."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += build_project_options(frozenset(flag for parameter in self.params for flag in parameter.opts))

    def invoke(self, ctx: click.Context) -> Any:
        # Read the namespace before the context's default is applied, which would put all projects in one namespace.
        selection = _get_selection(ctx)
        selection.namespace = ctx.ensure_object(Options).namespace
        try:
            return super().invoke(ctx)
        except Denied as error:
            from cloudless.core.reason_codes import ReasonCode

            if not selection.namespace and ReasonCode.NAMESPACE_FORBIDDEN.matches(error.message, error.reason_code):
                error.hint = (
                    "the namespace is derived from the project name, which defaults to the directory name; select the "
                    "project with `-p NAME`"
                )
            raise


def get_project_selection() -> ProjectOptions:
    """Return the options that select the Compose project for the current command."""
    return _get_selection(click.get_current_context())


def open_selected_project(client: Client) -> DeployedProject:
    """Read the deployed state of the selected Compose project, and verify that the command is allowed to modify the
    project.

    Raises Conflict if the deployed project is a different project.
    """
    from cloudless.client.compose.identity.project_name_conflicts import open_project

    return open_project(client, get_project_selection(), get_project_selection().find_project())[0]


def same_project_option(command: Callable[..., Any]) -> Callable[..., Any]:
    def store(ctx: click.Context, parameter: click.Parameter, value: bool) -> None:
        _get_selection(ctx).same_project = value

    text = "Treat this as the same project even if it was deployed from a different location."
    return click.option("--same-project", is_flag=True, expose_value=False, callback=store, help=text)(command)


def yes_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")(command)


def services_argument(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.argument("services", nargs=-1, metavar="[SERVICE]…")(command)


def wait_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option(
        "--wait-timeout",
        default=DEFAULT_WAIT_TIMEOUT_S,
        show_default=True,
        metavar="SECONDS",
        help="Maximum time to wait.",
    )(command)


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


def _get_selection(ctx: click.Context) -> ProjectOptions:
    choice: ProjectOptions = ctx.meta.setdefault(_SELECTION_KEY, ProjectOptions(read_stdin=_read_stdin))
    return choice


def _read_stdin(bytes_max: int) -> bytes:
    return sys.stdin.buffer.read(bytes_max)


def _store_option(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> None:
    choice, field = _get_selection(ctx), str(parameter.name)
    if field == "name" and ctx.command.name == "run":
        _check_for_published_ports(values)
    existing = getattr(choice, field)
    if isinstance(existing, dict):
        existing.update(_parse_port_mapping(ctx, parameter, value) for value in values)
    elif values:
        setattr(choice, field, values[-1] if isinstance(existing, str) else (*existing, *values))


def _check_for_published_ports(project_names: tuple[str, ...]) -> None:
    """Detect `run -p 8000:80`, which publishes a port in Docker Compose. A number is also a valid project name."""
    message = "-p selects the project; to publish the service's ports, use --service-ports"
    if any(":" in name or "/" in name for name in project_names):
        raise click.BadParameter(message)
    if any(name.isdecimal() for name in project_names):
        click.echo(f"warning: {message}", err=True)


def _parse_port_mapping(ctx: click.Context, parameter: click.Parameter, text: str) -> tuple[int, int]:
    numbers = text.split("=")
    if len(numbers) != 2 or not all(number.isdecimal() and 0 < int(number) <= _PORT_MAX for number in numbers):
        raise click.BadParameter(
            f"port mapping {text!r} is invalid; specify two port numbers as FROM=TO, such as 8080=8081", ctx, parameter
        )
    return int(numbers[0]), int(numbers[1])
