"""Define the global options, which every command accepts before or after the command name.

The values are stored in one `Options` object per invocation (`ctx.obj`). Options after the command name override
options before it. Environment variables apply only if the corresponding option is not given.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click
from click.core import ParameterSource

from cloudless.cli.lazy_imports import enable_lazy_imports
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.help import ExpertOption, TieredHelpCommand
from cloudless.cli.options.name_completion import CONTEXT, NAMESPACE
from cloudless.client.connection import DEFAULT_COORDINATORS, DEFAULT_TIMEOUT_S
from cloudless.client.identity.namespace_source import NamespaceSource

INVOKED = "cloudless.invoked"
"""The key in `ctx.meta` that stores the click context of the running command."""
FORMATS = ("table", "wide", "json", "yaml", "name")


def current() -> Options:
    """Return the options of the running command, with defaults filled in from the selected context."""
    options = click.get_current_context().ensure_object(Options)
    options.apply_context()
    return options


def connect_early() -> None:
    """Start the TCP and TLS handshakes, so that they overlap with the command's imports. Call this before them."""
    options = current()
    if options.owns_process:
        enable_lazy_imports()
    options.prepare_client()
    click.get_current_context().call_on_close(options.close_prepared_client)


def given_options() -> Options:
    """Return the global options as the user specified them. Defaults from the current context are not applied.

    Use this function in commands that do not use that context.
    """
    return click.get_current_context().ensure_object(Options)


def _set(field: str) -> Callable[[click.Context, click.Parameter, Any], None]:
    def callback(ctx: click.Context, _: click.Parameter, value: Any) -> None:
        if value not in (None, (), False):
            setattr(ctx.ensure_object(Options), field, value)

    return callback


def _set_context(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    if not value:
        return
    options = ctx.ensure_object(Options)
    options.context = value
    if ctx.get_parameter_source("context") is ParameterSource.COMMANDLINE:
        options.ci_credential = None  # the option overrides the environment variable


def _set_namespace(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    if value is None:
        return
    options = ctx.ensure_object(Options)
    options.namespace = value
    if not value:
        options.namespace_source = NamespaceSource.CONTEXT
    elif ctx.get_parameter_source("namespace") is ParameterSource.ENVIRONMENT:
        options.namespace_source = NamespaceSource.VARIABLE
    else:
        options.namespace_source = NamespaceSource.OPTION


def _set_coordinators(ctx: click.Context, parameter: click.Parameter, value: tuple[str, ...]) -> None:
    if not value:
        return
    from cloudless.core.cluster.seeds.seeds import parse_seeds

    try:
        seeds = parse_seeds(",".join(value))
    except ValueError as error:
        raise click.BadParameter(str(error), ctx, parameter) from error
    if seeds:
        options = ctx.ensure_object(Options)
        options.coordinators = tuple(str(seed) for seed in seeds)
        options.coordinators_given = True


def _set_consistency(ctx: click.Context, parameter: click.Parameter, value: str | None) -> None:
    if value is None:
        return
    kind, _, seconds = value.partition(":")
    options = ctx.ensure_object(Options)
    if kind == "bounded":
        try:
            options.max_staleness_s = float(seconds or "1")
        except ValueError as error:
            raise click.BadParameter(f"{seconds!r} is not a number of seconds", ctx, parameter) from error
    elif kind not in ("linearizable", "stale") or seconds:
        raise click.BadParameter("use linearizable, stale or bounded:SECONDS", ctx, parameter)
    options.consistency = kind


def _set_no_color(ctx: click.Context, _: click.Parameter, value: bool) -> None:
    if value:
        ctx.ensure_object(Options).color = False


def build_options(*, on_program: bool) -> list[click.Parameter]:
    """Create the click parameters for the global options, such as `--coordinator`.

    For a subcommand, only `-o` appears in `--help`, and environment variables are not read a second time.
    """
    option = click.Option if on_program else ExpertOption
    envvar = "CLOUDLESS_COORDINATORS" if on_program else None
    return [
        option(
            ["--coordinator", "-c"],
            multiple=True,
            envvar=envvar,
            expose_value=False,
            callback=_set_coordinators,
            metavar="HOST:PORT,…",
            show_envvar=True,
            help="Coordinator addresses. One address is enough. dns+NAME:PORT and srv+NAME are looked up in "
            f"DNS. Default: the addresses in the context, or {','.join(DEFAULT_COORDINATORS)}",
        ),
        option(
            ["--context"],
            type=CONTEXT,
            expose_value=False,
            callback=_set_context,
            metavar="NAME",
            envvar="CLOUDLESS_CONTEXT" if on_program else None,
            show_envvar=True,
            help="Context to use (see `cloudless context list`). Default: the CI credential in "
            "CLOUDLESS_CREDENTIAL, or else the current context",
        ),
        option(
            ["--timeout"],
            type=click.FloatRange(min=0.1),
            expose_value=False,
            callback=_set("timeout_s"),
            metavar="SECONDS",
            help=f"Timeout for the request, including retries. Default: {DEFAULT_TIMEOUT_S:g}",
        ),
        click.Option(
            ["--output", "-o"],
            type=click.Choice(FORMATS),
            expose_value=False,
            callback=_set("output"),
            help="Output format. Default: table",
        ),
        option(
            ["--consistency"],
            expose_value=False,
            callback=_set_consistency,
            metavar="linearizable|stale|bounded:SECONDS",
            help="Read consistency. Default: linearizable",
        ),
        option(
            ["--namespace", "-n"],
            type=NAMESPACE,
            expose_value=False,
            callback=_set_namespace,
            metavar="NAME",
            envvar="CLOUDLESS_NAMESPACE" if on_program else None,
            show_envvar=True,
            help="Namespace to use, including for manifests that do not specify a namespace. Default: the "
            "context's namespace. If the context has no namespace, commands use `default` for a single "
            "object and all namespaces for lists",
        ),
        option(
            ["--no-color"],
            is_flag=True,
            expose_value=False,
            callback=_set_no_color,
            help="Disable colors (or set NO_COLOR)",
        ),
    ]


class Command(TieredHelpCommand):
    """A click command that also accepts the global options after its name."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        taken = {flag for parameter in self.params for flag in parameter.opts}
        # A command's own option takes precedence over a global option with the same flag.
        self.params += [option for option in build_options(on_program=False) if not taken & set(option.opts)]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. If an unknown option probably belongs to a command to execute, suggest `--`."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if not any((getattr(parameter, "metavar", "") or "").startswith("-- ") for parameter in self.params):
                raise
            raise click.UsageError(
                f"No such option: {error.option_name}. To pass options to the command that you are running, put `--` "
                f"before that command, as in `{ctx.command_path} NAME -- ls -l`.",
                ctx,
            ) from error

    def invoke(self, ctx: click.Context) -> Any:
        """Save the click context for the error handler, then run the command. The error handler uses the context to
        inspect the arguments.
        """
        ctx.meta[INVOKED] = ctx
        if ctx.get_parameter_source("wait") is ParameterSource.DEFAULT:  # --wait-timeout implies --wait
            ctx.params["wait"] |= ctx.get_parameter_source("wait_timeout") is ParameterSource.COMMANDLINE
        return super().invoke(ctx)
