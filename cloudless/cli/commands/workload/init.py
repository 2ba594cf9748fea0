"""The `workload init` command, which generates a starter manifest from options or interactive prompts."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.confirmation import offer
from cloudless.cli.options.global_options import Command, given_options
from cloudless.cli.options.unsupported_options import ignores_formats
from cloudless.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from cloudless.client.operations.manifests.scaffold import Program
    from cloudless.errors import AlreadyExists

_STDOUT = "-"


@click.command("init", cls=Command)
@click.argument("name", default="", metavar="[NAME]")
@click.argument("command", nargs=-1, metavar="[-- COMMAND…]")
@click.option("--image", default="", help="Container image to run. Without an image, COMMAND runs as a process.")
@click.option("--port", type=click.IntRange(1, 65535), help="Port that the program listens on.")
@click.option("--health", default="", metavar="PATH", help="HTTP path for the readiness check, such as /healthz.")
@click.option("--env", "-e", multiple=True, metavar="NAME=VALUE", help="Environment variable. Can be repeated.")
@click.option(
    "--env-file",
    "env_files",
    multiple=True,
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File of NAME=VALUE lines in Docker or Compose format. --env takes precedence. Can be repeated.",
)
@click.option(
    "--secrets/--no-secrets",
    default=None,
    help="Whether to store passwords and keys as secrets instead of writing them to the manifest in "
    "plaintext. Default: ask, or use plaintext if there is no terminal.",
)
@click.option("--replicas", type=click.IntRange(0), help="Number of replicas. Default: 1.")
@click.option("--job", is_flag=True, help="Run the program to completion and restart it only if it fails.")
@click.option(
    "--file", "-f", "file", metavar="FILE|-", help="Output file. Use - for standard output. Default: NAME.yaml"
)
@ignores_formats(("json", "name"), "this command always writes the manifest as YAML.")
def init(
    name: str,
    command: tuple[str, ...],
    image: str,
    port: int | None,
    health: str,
    env: tuple[str, ...],
    env_files: tuple[Path, ...],
    secrets: bool | None,
    replicas: int | None,
    job: bool,
    file: str | None,
) -> None:
    """Generate a starter manifest for workload NAME. In a terminal, you are prompted for missing values.

    \b
    cloudless workload init web --image nginx:1.27 --port 80
    cloudless workload init site --port 8000 -- python3 -m http.server 8000

    Without an image, COMMAND starts in an empty directory on a node. Copy your program to every node and use its
    absolute path, or embed it in the manifest under `files`.
    """
    from cloudless.client.operations.manifests.scaffold import Program, generate_manifest

    if health and not port:
        raise click.UsageError("--health requires --port, which sets the port for the health check")
    overrides = _parse_env(env)
    variables = _read_variable_files(env_files, overrides) | overrides
    program = Program(name, image, command, port or 0, health, variables, 1 if replicas is None else replicas, job)
    program = replace(program, namespace=given_options().namespace_option)
    if not name or not (image or command):
        program = _prompt_for_missing(program, replicas, file)
    program = _extract_secrets(program, secrets)
    text = generate_manifest(program)
    if file == _STDOUT:
        return echo_lines(text)
    path = Path(file or f"{program.name}.yaml")
    _write_manifest(path, text)
    click.echo(f"{path}: written")
    _warn_about_local_files(program)
    for secret in program.secrets.values():
        qualified = f"{program.namespace}/{secret}".removeprefix("/")
        click.echo(f"to store the secret, run: cloudless secret set {shlex.quote(qualified)}", err=True)
    click.echo(f"to deploy the workload, run: cloudless workload apply -f {shlex.quote(str(path))}", err=True)


def _extract_secrets(program: Program, as_secrets: bool | None) -> Program:
    """Move passwords from environment variables to secrets if the user requests it. Prints a warning if the passwords
    stay in plaintext.
    """
    from cloudless.client.operations.manifests.scaffold import find_secrets, use_secrets

    sensitive = find_secrets(program)
    if not sensitive or as_secrets is False:
        return program
    names = ", ".join(sensitive)
    if as_secrets is None and sys.stderr.isatty():
        as_secrets = offer(f"Store {names} as secrets instead of plaintext in the manifest?", default=True)
    if as_secrets:
        return use_secrets(program, sensitive)
    click.echo(f"warning: the manifest contains {names} in plaintext; use --secrets to store them as secrets", err=True)
    return program


def _warn_about_local_files(program: Program) -> None:
    """Warn if the workload's command refers to a file in the current directory. This check applies only to workloads
    that run as processes. Tasks start in a different directory.
    """
    arguments = () if program.image else program.command
    for argument in arguments:
        if not argument.startswith("/") and Path(argument).is_file():
            hint = (
                "copy the file to every node and use its absolute path, or embed it in the `files` field of "
                "the manifest"
            )
            click.echo(
                f"warning: tasks will not find the local file {argument}, because each task starts in an empty "
                f"working directory; {hint}",
                err=True,
            )


def _read_variable_files(files: tuple[Path, ...], overrides: Mapping[str, str]) -> dict[str, str]:
    """Read variables from env files and warn about variables that have no value.

    Raises InvalidSpec with the file name and line number if a file is invalid.
    """
    from cloudless.cli.options.env_files import parse_env_files
    from cloudless.core.compose.resolve.dotenv import read_literals
    from cloudless.errors import BadSettings, InvalidSpec

    try:
        entries = [
            (name, os.environ.get(name) if value is None else value)
            for name, value in parse_env_files(files, read_literals)
        ]
    except BadSettings as error:
        raise InvalidSpec(error.problems) from error
    variables = {name: value for name, value in entries if value is not None}
    for name in sorted(dict(entries).keys() - variables.keys() - overrides.keys()):
        click.echo(
            f"warning: {name} is omitted because it is not set in this environment; set it with --env {name}=VALUE",
            err=True,
        )
    return variables


def _parse_env(assignments: tuple[str, ...]) -> dict[str, str]:
    for assignment in assignments:
        if "=" not in assignment[1:]:
            raise click.UsageError(f"--env {assignment}: expected NAME=VALUE")
    return {name: value for name, _, value in (assignment.partition("=") for assignment in assignments)}


def _prompt_for_missing(program: Program, replicas: int | None, file: str | None) -> Program:
    """Prompt the user for the missing workload settings, and return the completed settings.

    Each answer is validated immediately and requested again if it is invalid, so that the user never has to start over.
    Raises UsageError if there is no terminal.
    """
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise click.UsageError("specify NAME and either --image IMAGE or -- COMMAND…")
    _validate(program, file)
    if not program.name:
        program = _prompt_for_field(program, "name", "Name", default=_derive_default_name(), file=file)
    if not (program.image or program.command):
        program = _prompt_for_field(
            program, "image", "Container image (leave empty to run a command directly on the node)", default=""
        )
    if not (program.image or program.command):
        program = _prompt_for_field(program, "command", "Command", read=_split_command)
    if not (program.port or program.job):
        program = _prompt_for_field(
            program, "port", "Port that the program listens on (0 for none)", default=0, read=click.IntRange(0, 65535)
        )
        if program.port:
            program = _prompt_for_field(
                program, "health", "HTTP path for the readiness check (leave empty for none)", default=""
            )
    if replicas is None:
        program = _prompt_for_field(program, "replicas", "Replicas", default=1, read=click.IntRange(0))
    return program


def _prompt_for_field(
    program: Program,
    field: str,
    prompt: str,
    default: Any = None,
    read: Callable[[str], Any] = str,
    file: str | None = _STDOUT,
) -> Program:
    """Prompt the user for one workload setting and return the updated settings. The prompt is repeated until the input
    is valid.
    """
    from cloudless.errors import AlreadyExists, InvalidSpec

    def check(answer: str) -> Program:
        answered: Program = replace(program, **{field: read(answer)})
        try:
            _validate(answered, file)
        except InvalidSpec as error:
            raise click.UsageError("; ".join(problem.message for problem in error.problems)) from error
        except AlreadyExists as error:
            raise click.UsageError(f"{error.message}; {error.hint}") from error
        return answered

    answered: Program = click.prompt(prompt, default=default, value_proc=check, err=True)
    return answered


def _validate(program: Program, file: str | None) -> None:
    """Validate the workload settings that the user has entered so far.

    Raises InvalidSpec if a value is invalid, and AlreadyExists if the output file exists.
    """
    from cloudless.client.operations.manifests.scaffold import generate_manifest

    has_command = program.image or program.command
    generate_manifest(
        replace(program, name=program.name or "web", command=program.command if has_command else ("true",))
    )
    path = Path(file or f"{program.name}.yaml")
    if file != _STDOUT and path.exists():
        raise _build_exists_error(path)


def _split_command(command: str) -> tuple[str, ...]:
    try:
        return tuple(shlex.split(command))
    except ValueError as error:
        raise click.UsageError(f"cannot parse the command: {error}") from error


def _derive_default_name() -> str:
    """Derive a valid workload name from the name of the current directory."""
    return re.sub(r"[^a-z0-9]+", "-", Path.cwd().name.lower()).strip("-")[:63].strip("-") or "web"


def _build_exists_error(path: Path) -> AlreadyExists:
    from cloudless.errors import AlreadyExists

    return AlreadyExists(
        f"{path} already exists", hint="choose another file with -f FILE, or use -f - to print the manifest"
    )


def _write_manifest(path: Path, text: str) -> None:
    from cloudless.errors import FieldViolation, InvalidSpec

    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise _build_exists_error(path) from None
    except OSError as error:
        raise InvalidSpec([FieldViolation(str(path), error.strerror or str(error))]) from error
