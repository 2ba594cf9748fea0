"""The program `cloudless` (also installed as `cloudlessctl`): its commands, and how it ends.

Every failure leaves here as a typed error: printed as `error: …`, its problems, `hint: …`, and turned into the
exit code that the one table in `cloudless.errors` gives its class.
"""

from __future__ import annotations

import errno
import importlib
import os
import sys
from contextlib import nullcontext
from typing import Any, NoReturn

import click

from cloudless.cli.collector import collecting_rarely
from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.global_options import INVOKED, build_options
from cloudless.cli.output.errors import show_error
from cloudless.cli.output.pipes import OutputClosedError, flush_or_discard
from cloudless.cli.output.terminal import guard_terminal
from cloudless.errors import CloudlessError, NotFound, UserError, outcome_of

INTERRUPTED = 130
_EXIT_CODES = """\b
Exit codes:
  0   success
  1   a check found something: digests differ, the doctor found trouble, a plan has changes
  2   invalid request: usage, manifest, argument, too large
  3   the cluster cannot answer now: unreachable, no quorum, no space, timed out
  4   not found
  5   conflict: already exists, changed meanwhile, history compacted
  6   permission denied
  7   a node could not run a task
  8   a process cannot start with its settings
  9   a backup or recovery failed: corrupt file, wrong key, directory in use
  10  a rollout failed, was rolled back, or was replaced by a newer change
  70  a bug in cloudless, or an error that this version does not know
  130 interrupted, or a confirmation was declined
"""

_COMMANDS = {
    "cluster": (
        "cloudless.cli.commands.cluster.root:cluster",
        "Manage the coordinators: status, members, join, remove, backups.",
    ),
    "node": ("cloudless.cli.commands.node:node", "Manage the machines that run tasks: list, cordon, drain, label."),
    "workload": (
        "cloudless.cli.commands.workload.root:workload",
        "Manage workloads: apply, list, scale, explain, logs, delete.",
    ),
    "compose": (
        "cloudless.cli.commands.compose.root:compose",
        "Run the project of a Compose file: up, plan, ps, logs, exec, down.",
    ),
    "task": (
        "cloudless.cli.commands.task:task",
        "Inspect, restart and stop tasks: list, get, logs, exec, restart, stop.",
    ),
    "volume": (
        "cloudless.cli.commands.volume:volume",
        "Manage persistent volumes: list, get, move, adopt, release, delete.",
    ),
    "namespace": (
        "cloudless.cli.commands.namespace:namespace",
        "List namespaces and change what is allowed in them.",
    ),
    "secret": (
        "cloudless.cli.commands.secret:secret",
        "Manage secrets, which tasks get as files or variables: set, list, delete.",
    ),
    "config": (
        "cloudless.cli.commands.config:config",
        "Manage configuration files of tasks: set, list, get, delete.",
    ),
    "image": ("cloudless.cli.commands.artifacts:image", "Run images without a registry: push, list, delete."),
    "folder": ("cloudless.cli.commands.artifacts:folder", "Manage folders that tasks mount: push, list, delete."),
    "ingress": ("cloudless.cli.commands.ingress:ingress", "Show HTTP routes and why one fails: list, explain."),
    "network": (
        "cloudless.cli.commands.network:network",
        "Show or change service addresses, proxy nodes and ACME: get, set.",
    ),
    "certificate": (
        "cloudless.cli.commands.certificate:certificate",
        "Manage the HTTPS certificates of routes: list, set, delete, renew, root.",
    ),
    "registry": (
        "cloudless.cli.commands.registry:registry",
        "Log nodes in to the registries of private images: login, list, logout.",
    ),
    "events": ("cloudless.cli.commands.events:events", "List events; --follow keeps printing new ones."),
    "console": ("cloudless.cli.commands.console:console", "Open the web console in a browser."),
    "token": ("cloudless.cli.commands.token:token", "Manage join tokens for coordinators, agents and people."),
    "identity": ("cloudless.cli.commands.identity:identity", "List and revoke identities."),
    "ca": ("cloudless.cli.commands.ca:ca", "Manage the certificate authorities and the cluster key."),
    "login": ("cloudless.cli.commands.login:login", "Sign in to a cluster with a token."),
    "logout": ("cloudless.cli.commands.login:logout", "Remove a context and its key from this machine."),
    "whoami": ("cloudless.cli.commands.login:whoami", "Show your identity and permissions."),
    "context": (
        "cloudless.cli.commands.login:context",
        "Manage contexts, the clusters you work with: list, use, delete.",
    ),
    "dev": ("cloudless.cli.commands.dev:dev", "Run a test cluster on this machine."),
    "coordinator": ("cloudless.cli.commands.run:coordinator", "Install or run a coordinator."),
    "agent": ("cloudless.cli.commands.run:agent", "Install or run an agent."),
    "etcd": (
        "cloudless.cli.commands.etcd:etcd",
        "Manage the etcd program that coordinators on this machine run: show, fetch, import.",
    ),
    "version": ("cloudless.cli.commands.version:version", "Print the version."),
    "completion": (
        "cloudless.cli.commands.completion:completion",
        "Print the completion script for bash, zsh or fish.",
    ),
}
_ALIASES = {
    "nodes": "node", "workloads": "workload", "wl": "workload", "tasks": "task", "event": "events",
    "coordinators": "cluster", "contexts": "context", "tokens": "token", "identities": "identity",
    "certificates": "certificate", "cert": "certificate", "certs": "certificate",
    "namespaces": "namespace", "ns": "namespace", "secrets": "secret", "volumes": "volume",
    "registries": "registry", "configs": "config", "images": "image", "folders": "folder",
}  # fmt: skip


_VERBS = {
    **dict.fromkeys(
        ("get", "list", "ls", "describe", "apply", "create", "delete", "scale", "explain", "logs"), "workload"
    ),
    "exec": "task",
    **dict.fromkeys(("cordon", "uncordon", "drain", "label"), "node"),
    **dict.fromkeys(("status", "members", "leader"), "cluster"),
    **dict.fromkeys(("up", "down", "start", "kill", "drill"), "dev"),
}
"""What people type first who come from tools where the verb does; and a kind that has it."""


_TRACING = "cloudless.cli.client.tracing"
"""Imported only by who asks for traces."""


class Program(LazyGroup):
    """The root group: turns failures into messages and exit codes."""

    def main(self, *args: Any, **kwargs: Any) -> NoReturn:
        kwargs["standalone_mode"] = False
        completes = any(name in os.environ for name in ("_CLOUDLESS_COMPLETE", "_CLOUDLESSCTL_COMPLETE"))
        try:
            with nullcontext() if completes else guard_terminal():  # a shell reads the suggestions, line by line
                code = _run(lambda: super(Program, self).main(*args, **kwargs))
        finally:  # some commands raise SystemExit
            flush_or_discard(sys.stdout)
            flush_or_discard(sys.stderr)
        if _traces():
            importlib.import_module(_TRACING).end_trace()
        sys.exit(code)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; where a name was not found, say which one may have been meant."""
        try:
            return super().invoke(ctx)
        except NotFound as error:
            from cloudless.cli.options.names import suggest

            if INVOKED in ctx.meta and (meant := suggest(ctx.meta[INVOKED], error.message)):
                error.hint = f"{meant} {error.hint}".strip()
            raise

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name, command, rest = super().resolve_command(ctx, args)
        if _traces() and not ctx.resilient_parsing:
            begin_trace = importlib.import_module(_TRACING).begin_trace
            inner = command.get_command(ctx, rest[0]) if isinstance(command, click.Group) and rest else None
            ctx.with_resource(begin_trace(" ".join(str(part.name) for part in (command, inner) if part is not None)))
        return name, command, rest

    def _suggestion(self, name: str) -> str:
        if name in _VERBS:
            return f"; the kind comes first, such as `cloudless {_VERBS[name]} {name}`"
        return super()._suggestion(name)


def _traces() -> bool:
    return bool(os.environ.get("CLOUDLESS_OTLP_ENDPOINT"))


def _run(program: Any) -> int:
    try:
        code = program()
        sys.stdout.flush()
        return code if isinstance(code, int) else 0
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except (click.Abort, KeyboardInterrupt):
        click.echo("", err=True)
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
        hint = "free disk space on this machine; changes that the command made to the cluster remain"
        show_error(CloudlessError(f"cannot write {error.filename or 'its output'}: {error.strerror}", hint=hint))
        return 1


def _describe_invalid_text(encoding: str) -> UserError:
    """Return the error for undecodable input. The text is not shown, because it may be a password."""
    return UserError(
        f"an argument, variable, file name or typed value is not valid {encoding} text",
        hint="convert it to UTF-8, and use a UTF-8 locale such as LC_ALL=C.UTF-8",
    )


def _print_version(ctx: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted:
        from cloudless import __version__

        click.echo(f"cloudless {__version__}")
        ctx.exit()


def _color(ctx: click.Context) -> bool | None:
    plain = "NO_COLOR" in os.environ or "--no-color" in sys.argv
    return False if plain else None


@click.group(
    cls=Program,
    lazy=_COMMANDS,
    aliases=_ALIASES,
    params=build_options(on_program=True),
    epilog=_EXIT_CODES,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100, "auto_envvar_prefix": None},
)
@click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, help="Print the version."
)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Run workloads on a small cluster: coordinators schedule them, agents run them.

    Global options may also follow the command. Any coordinator can answer; if one does not respond, the next is
    tried.
    """
    ctx.color = _color(ctx)


def run() -> NoReturn:
    """Run the program with the process's arguments and exit."""
    if any("CLOUDLESS_" in name for name in os.environ):
        from cloudless.core.text.environment import clean_environment

        meant = clean_environment(os.environ, os.path.expanduser("~"))
        for name in set(os.environ) - set(meant):
            del os.environ[name]
        os.environ.update(meant)
    # Before grpc is imported: no handlers for fork, which we never use, and no chatter of its own on stderr.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    # Coordinators and agents set their own level; what a library notes for them is nothing to a person at a terminal.
    os.environ.setdefault("LOGURU_LEVEL", "WARNING")
    name = os.path.basename(sys.argv[0]).removesuffix(".py").replace("main", "cloudless") or "cloudless"
    with collecting_rarely():
        cli.main(prog_name=name)
