"""The root command of the `cloudless` CLI and its error handling.

Every failure reaches this module as a typed error. The error is printed as `error: …`, followed by its problems and
`hint: …`. The table in `cloudless.errors` maps the error class to an exit code.
"""

from __future__ import annotations

import errno
import functools
import importlib
import os
import sys
from contextlib import nullcontext
from typing import Any, NoReturn

import click

from cloudless.cli.command_table import COMMANDS, GROUP_BY_VERB, LINUX_ONLY
from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.compose_project import build_project_options, list_given_flags
from cloudless.cli.options.global_options import INVOKED, build_options, given_options
from cloudless.cli.options.help import shows_all
from cloudless.cli.options.operating_system import require_linux
from cloudless.cli.output.broken_pipe import OutputClosedError, flush_or_discard
from cloudless.cli.output.errors import show_error
from cloudless.cli.output.terminal import guard_terminal
from cloudless.client.environment import CREDENTIAL_VARIABLE
from cloudless.client.progress import ProgressHandler, reporting_to
from cloudless.errors import CloudlessError, NotFound, UserError, outcome_of

INTERRUPTED = 130
_EXIT_CODES = """\b
Exit codes:
  0   success
  1   a check failed: digests differ, the doctor found a problem, a plan has changes
  2   invalid request: wrong usage, invalid manifest or argument, request too large
  3   the cluster is unavailable: unreachable, no quorum, out of space, timed out
  4   not found
  5   conflict: already exists, modified concurrently, history compacted
  6   permission denied
  7   a node could not run a task
  8   a process cannot start with its current settings
  9   a backup or recovery failed: corrupt file, wrong key, directory in use
  10  a rollout failed, was rolled back, or was superseded by a newer change
  70  a bug in cloudless, or an error that this version does not recognize
  130 interrupted, or a confirmation was declined
"""

_TRACING_MODULE = "cloudless.client.transport.tracing"
"""The tracing module, which is imported only if tracing is enabled."""


class Program(LazyGroup):
    """The root command group, which converts errors to messages and exit codes."""

    def main(self, *args: Any, **kwargs: Any) -> NoReturn:
        kwargs["standalone_mode"] = False
        completes = "_CLOUDLESS_COMPLETE" in os.environ
        try:
            with nullcontext() if completes else guard_terminal():  # The shell parses completions line by line.
                code = _run(lambda: super(Program, self).main(*args, **kwargs))
        finally:  # some commands raise SystemExit
            flush_or_discard(sys.stdout)
            flush_or_discard(sys.stderr)
        if _is_tracing_enabled():
            importlib.import_module(_TRACING_MODULE).end_trace()
        sys.exit(code)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command and print its progress. Suggest a similar name if an object is not found."""
        get_printer = functools.cache(lambda: _build_progress_printer(ctx.ensure_object(Options)))
        try:
            with reporting_to(lambda event: get_printer()(event)):
                return super().invoke(ctx)
        except NotFound as error:
            from cloudless.cli.options.name_completion import suggest

            if INVOKED in ctx.meta and (suggestion := suggest(ctx.meta[INVOKED], error.message)):
                error.hint = f"{suggestion} {error.hint}".strip()
            raise

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name, command, rest = super().resolve_command(ctx, args)
        if (flags := list_given_flags(ctx)) and not ctx.resilient_parsing and not _selects_project(command):
            ctx.fail(f"option {flags[0]} selects a Compose project, so it cannot precede `{name}`")
        if _is_tracing_enabled() and not ctx.resilient_parsing:
            start_trace = importlib.import_module(_TRACING_MODULE).start_trace
            inner = command.get_command(ctx, rest[0]) if isinstance(command, click.Group) and rest else None
            ctx.with_resource(start_trace(" ".join(str(part.name) for part in (command, inner) if part is not None)))
        return name, command, rest

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from cloudless.cli.overview import write_overview

        if shows_all(ctx):
            super().format_help(ctx, formatter)
        else:
            self.format_usage(ctx, formatter)
            write_overview(formatter)

    def _suggestion(self, name: str) -> str:
        if name in GROUP_BY_VERB:
            return f"; specify the resource type first, for example `cloudless {GROUP_BY_VERB[name]} {name}`"
        return super()._suggestion(name)


def _selects_project(command: click.Command | None) -> bool:
    return command is not None and any("--project-name" in parameter.opts for parameter in command.params)


def _build_progress_printer(options: Options) -> ProgressHandler:
    from cloudless.cli.output.progress import Progress

    return Progress(verbose=options.verbose).print_event


def _is_tracing_enabled() -> bool:
    return bool(os.environ.get("CLOUDLESS_OTLP_ENDPOINT"))


def _run(program: Any) -> int:
    try:
        code = program()
        sys.stdout.flush()
        return code if isinstance(code, int) else 0
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except (click.Abort, KeyboardInterrupt) as error:
        click.echo("", err=True)
        if isinstance(error.__context__, EOFError):
            hint = "run the command in a terminal, or see its --help for an option such as --yes"
            show_error(CloudlessError("the input ended before the question was answered", hint=hint))
        return INTERRUPTED
    except CloudlessError as error:
        show_error(error)
        return outcome_of(type(error)).exit_code
    except (OutputClosedError, BrokenPipeError):  # BrokenPipeError: shell completion writes without the guard
        return 0
    except UnicodeEncodeError as error:
        show_error(_describe_invalid_text(error.encoding))
        return click.UsageError.exit_code
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        hint = "free up disk space on this machine; any changes that the command made to the cluster remain in effect"
        show_error(CloudlessError(f"cannot write {error.filename or 'the output'}: {error.strerror}", hint=hint))
        return 1


def _describe_invalid_text(encoding: str) -> UserError:
    """Build the error for command-line input that has an invalid character encoding. The text is not shown, because it
    may be a password.
    """
    return UserError(
        f"the input is not valid {encoding}; check the arguments, environment variables, file names and any text "
        "that you entered",
        hint="convert the input to UTF-8 and use a UTF-8 locale, such as LC_ALL=C.UTF-8",
    )


def _print_version(ctx: click.Context, _: click.Parameter, requested: bool) -> None:
    if requested:
        from cloudless import __version__

        click.echo(f"cloudless {__version__}")
        ctx.exit()


def _get_color_setting(ctx: click.Context) -> bool | None:
    plain = "NO_COLOR" in os.environ or "--no-color" in sys.argv
    return False if plain else None


@click.group(
    cls=Program,
    lazy=COMMANDS,
    params=[*build_options(on_program=True), *build_project_options(hidden=True)],
    epilog=_EXIT_CODES,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100, "auto_envvar_prefix": None},
)
@click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, help="Print the version."
)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Run workloads on a small cluster. Coordinators schedule the workloads, and agents run them.

    Global options can also follow the command. Any coordinator can handle a request. If a coordinator does not respond,
    the CLI tries the next one.
    """
    if ctx.invoked_subcommand in LINUX_ONLY:
        require_linux(f"the `{ctx.invoked_subcommand}` command")
    ctx.color = _get_color_setting(ctx)
    given_options()  # the options read the CI credential before it is removed from the environment
    if (credential := os.environ.pop(CREDENTIAL_VARIABLE, None)) is not None:  # child processes must not inherit it
        ctx.call_on_close(lambda: os.environ.update({CREDENTIAL_VARIABLE: credential}))


def run() -> NoReturn:
    """Run the CLI with the command-line arguments and exit."""
    if any("CLOUDLESS_" in name for name in os.environ):
        from cloudless.core.text.environment import clean_environment

        cleaned = clean_environment(os.environ, os.path.expanduser("~"))
        for name in set(os.environ) - set(cleaned) - {CREDENTIAL_VARIABLE}:  # an empty credential is an error
            del os.environ[name]
        os.environ.update(cleaned)
    # Set these before grpc is imported. They disable its fork handlers, which are not needed, and its logging to
    # stderr.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    # Hide library log messages that are not useful in a terminal. Coordinators and agents set their own log level.
    os.environ.setdefault("LOGURU_LEVEL", "WARNING")
    name = os.path.basename(sys.argv[0]).removesuffix(".py").replace("main", "cloudless") or "cloudless"
    cli.main(prog_name=name, obj=Options(owns_process=True))
