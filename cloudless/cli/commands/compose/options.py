"""The options that say which project is meant. They stand before the command or, where it has no such letter, after."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.compose.choice import Choice
from cloudless.cli.options.global_options import Command
from cloudless.cli.options.values import Options

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client
    from cloudless.cli.compose.deployed import Deployed

WAIT_S = 600.0
_CHOICE = "cloudless.compose"
_PORT_MAX = 65_535
_OPTIONS = (
    (("--file", "-f"), "files", "FILE", "Compose file; may be repeated. Default: compose.yaml, here or above."),
    (("--project-name", "-p"), "name", "NAME", "Name of the project, and so of its namespace."),
    (("--project-directory",), "directory", "DIR", "Where relative paths begin. Default: at the first file."),
    (("--env-file",), "env_files", "FILE", "Variables instead of those of .env; may be repeated."),
    (("--profile",), "profiles", "NAME", "Also the services of this profile; may be repeated."),
    (("--ignore",), "ignored", "KEY", "Leave a key out, such as runtime or web.cpuset; may be repeated."),
    (("--port",), "moved_ports", "FROM=TO", "Publish port FROM as TO instead; may be repeated."),
)
_SHOWN_EVERYWHERE = ("ignored", "moved_ports")


def build_project_options(taken: frozenset[str] | None = None) -> list[click.Parameter]:
    """Return the options of the group; or those of a command, which has `taken` some letters."""
    return [
        click.Option(
            [*(word for word in words if word not in (taken or ())), field],
            multiple=True,
            expose_value=False,
            callback=_add,
            metavar=metavar,
            help=text,
            hidden=taken is not None and field not in _SHOWN_EVERYWHERE,
        )
        for words, field, metavar, text in _OPTIONS
    ]


class ProjectCommand(Command):
    """A command of `compose`."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += build_project_options(frozenset(word for one in self.params for word in one.opts))

    def invoke(self, ctx: click.Context) -> Any:
        # Before the context adds its own namespace, which would be that of every project.
        _choice_of(ctx).namespace = ctx.ensure_object(Options).namespace
        return super().invoke(ctx)


def chosen() -> Choice:
    """Return what the running command was told of its project."""
    return _choice_of(click.get_current_context())


def observe_chosen(client: Client) -> Deployed:
    """Return what the cluster has of the project, for which its name is enough."""
    from cloudless.cli.compose.deployed import observe_project

    choice = chosen()
    project = choice.find_project()
    return observe_project(client, choice.name_namespace(project), project.name if project else choice.name)


def open_chosen(client: Client) -> Deployed:
    """Like `observe_chosen`, for a command that changes the project. Raises Conflict if it is a different project."""
    from cloudless.cli.compose.identity.ownership import open_project

    return open_project(client, chosen(), chosen().find_project())[0]


def same_project_option(command: Callable[..., Any]) -> Callable[..., Any]:
    def store(ctx: click.Context, parameter: click.Parameter, value: bool) -> None:
        _choice_of(ctx).same_project = value

    text = "Treat this directory as the deployed project, although its origin differs."
    return click.option("--same-project", is_flag=True, expose_value=False, callback=store, help=text)(command)


def yes_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")(command)


def services_argument(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.argument("services", nargs=-1, metavar="[SERVICE]…")(command)


def wait_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option(
        "--wait-timeout", default=WAIT_S, show_default=True, metavar="SECONDS", help="Time limit for waiting."
    )(command)


def read_variables(given: tuple[str, ...]) -> dict[str, str]:
    """Return `NAME=VALUE`s; a name alone has the value that it has here, if any."""
    import os

    pairs = (one.partition("=") for one in given)
    return {name: value if sign else os.environ[name] for name, sign, value in pairs if sign or name in os.environ}


def _choice_of(ctx: click.Context) -> Choice:
    choice: Choice = ctx.meta.setdefault(_CHOICE, Choice())
    return choice


def _add(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> None:
    choice, field = _choice_of(ctx), str(parameter.name)
    held = getattr(choice, field)
    if isinstance(held, dict):
        held.update(_read_ports(ctx, parameter, one) for one in values)
    elif values:
        setattr(choice, field, values[-1] if isinstance(held, str) else (*held, *values))


def _read_ports(ctx: click.Context, parameter: click.Parameter, text: str) -> tuple[int, int]:
    numbers = text.split("=")
    if len(numbers) != 2 or not all(one.isdecimal() and 0 < int(one) <= _PORT_MAX for one in numbers):
        raise click.BadParameter(f"{text!r} is not two ports, as in 8080=8081", ctx, parameter)
    return int(numbers[0]), int(numbers[1])
