"""Handle the options of Docker Compose that a `compose` command does not declare.

An option is accepted if it only affects progress output or requests what the command does anyway. Any other option is
rejected with its alternative (`docker_alternatives`). A flag with another meaning in cloudless keeps that meaning, and
causes a warning.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import click
from click.core import ParameterSource

from cloudless.cli.options.client_options import Options

IGNORED_OPTIONS: Mapping[str, str] = {
    "compose": "--all-resources --parallel= --progress=",
    "build": "--compress --force-rm --no-rm --parallel --progress=",
    "ps": "--no-trunc --orphans",
    "pull": "--ignore-buildable --no-parallel --parallel --quiet -q",
    "run": "--quiet -q --quiet-build --quiet-pull",
    "start": "--wait",
    "stats": "--no-trunc",
    "up": "--menu --quiet-build --quiet-pull",
}
"""The options that each command accepts without effect. An option that ends with `=` takes a value."""
_TRUE_BY_DEFAULT = ("--orphans", "--tty")
_STOP_TIMEOUT_HINTS = {
    **dict.fromkeys(("down", "stop"), "and never shortens a grace period; to set the grace period, use -t"),
    **dict.fromkeys(
        ("restart", "up"),
        "and does not give containers more time to stop; for more time, run `cloudless compose stop -t SECONDS` first, "
        "or set `stop_grace_period` in the Compose file",
    ),
}


def build_ignored_options(command: str) -> list[click.Parameter]:
    return [
        click.Option([flag.rstrip("="), f"ignored_{index}"], is_flag=flag[-1] != "=", expose_value=False, hidden=True)
        for index, flag in enumerate(IGNORED_OPTIONS.get(command, "").split())
    ]


def build_ansi_options() -> list[click.Parameter]:
    def disable_color(ctx: click.Context, _: click.Parameter, value: object) -> None:
        if value in (True, "never"):
            ctx.ensure_object(Options).color = False

    choices = click.Choice(["never", "always", "auto"])
    return [
        click.Option(["--ansi"], type=choices, expose_value=False, hidden=True, callback=disable_color),
        click.Option(["--no-ansi"], is_flag=True, expose_value=False, hidden=True, callback=disable_color),
    ]


def parse_docker_arguments(ctx: click.Context, args: list[str], parse: Callable[[list[str]], list[str]]) -> list[str]:
    """Call `parse`, and add the alternative to the error for an unsupported option of Docker Compose."""
    command = ctx.command.name or ""
    try:
        remaining = parse(list(args))
    except click.NoSuchOption as error:
        from cloudless.cli.commands.compose.docker_alternatives import find_option_alternative

        if alternative := find_option_alternative(command, error.option_name):
            raise click.UsageError(f"option {error.option_name} is not supported; {alternative}", ctx) from error
        raise
    except click.BadOptionUsage as error:
        if (rewritten := _rewrite_boolean(ctx.command, error.option_name, args)) is None:
            raise
        return parse_docker_arguments(ctx, rewritten, parse)
    except click.BadParameter as error:
        if explanation := _explain_other_meaning(command, error.param.name if error.param else None):
            raise click.BadParameter(f"{error.message} {explanation}", ctx, error.param) from error
        raise
    if command in _STOP_TIMEOUT_HINTS and ctx.get_parameter_source("timeout") is ParameterSource.COMMANDLINE:
        click.echo(f"warning: {_explain_other_meaning(command, 'timeout')}", err=True)
    return remaining


def _explain_other_meaning(command: str, parameter: str | None) -> str:
    if parameter == "timeout" and command in _STOP_TIMEOUT_HINTS:
        return f"--timeout limits requests to the cluster {_STOP_TIMEOUT_HINTS[command]}"
    if parameter == "output" and command in ("config", "convert"):
        return "-o selects the output format; to write a file, redirect the output with `> FILE`"
    return ""


def _rewrite_boolean(command: click.Command, flag: str, args: list[str]) -> list[str] | None:
    """Rewrite Docker's `--flag=true` or `--flag=false` in the form that click accepts. Return None for other input."""
    option = next((parameter for parameter in command.params if flag in parameter.opts), None)
    index = next((index for index, argument in enumerate(args) if argument.startswith(f"{flag}=")), None)
    if option is None or index is None:
        return None
    replacements = {"true": [flag]} | ({} if flag in _TRUE_BY_DEFAULT else {"false": option.secondary_opts[:1]})
    replacement = replacements.get(args[index].partition("=")[2].lower())
    return None if replacement is None else [*args[:index], *replacement, *args[index + 1 :]]
