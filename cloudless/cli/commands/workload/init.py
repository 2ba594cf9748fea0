"""`workload init`: a first manifest, from options or from questions."""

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

from cloudless.cli.options.applicability import ignores_formats
from cloudless.cli.options.global_options import Command, given_options
from cloudless.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from cloudless.cli.operations.manifests.first_manifest import Program
    from cloudless.errors import AlreadyExists

_STDOUT = "-"


@click.command("init", cls=Command)
@click.argument("name", default="", metavar="[NAME]")
@click.argument("command", nargs=-1, metavar="[-- COMMAND…]")
@click.option("--image", default="", help="Container image to run. Without one, COMMAND runs as a process.")
@click.option("--port", type=click.IntRange(1, 65535), help="Port that the program listens on.")
@click.option("--health", default="", metavar="PATH", help="Path that answers once the program is ready, as /healthz.")
@click.option("--env", "-e", multiple=True, metavar="NAME=VALUE", help="Environment variable. May be repeated.")
@click.option(
    "--env-file",
    "env_files",
    multiple=True,
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File of NAME=VALUE lines, as of Docker or Compose; --env wins. May be repeated.",
)
@click.option(
    "--secrets/--no-secrets",
    default=None,
    help="Write passwords and keys as secrets, or in clear. Default: ask; without a terminal, in clear.",
)
@click.option("--replicas", type=click.IntRange(0), help="Number of replicas. Default: 1.")
@click.option("--job", is_flag=True, help="The program ends by itself, and is to run again only if it fails.")
@click.option("--file", "-f", "file", metavar="FILE|-", help="Where to write it. Default: NAME.yaml; - prints it.")
@ignores_formats(("json", "name"), "it writes a YAML manifest.")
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
    """Write a first manifest for workload NAME. What is missing is asked for, if there is a terminal.

    \b
    cloudless workload init web --image nginx:1.27 --port 80
    cloudless workload init site --port 8000 -- python3 -m http.server 8000

    Without an image, COMMAND starts in an empty directory on a node. Copy your program to every node and give its
    absolute path, or write it into the manifest's `files`.
    """
    from cloudless.cli.operations.manifests.first_manifest import Program, write_first_manifest

    if health and not port:
        raise click.UsageError("--health needs --port, the port that it is asked at")
    given = _read_env(env)
    variables = _read_files(env_files, given) | given
    program = Program(name, image, command, port or 0, health, variables, 1 if replicas is None else replicas, job)
    program = replace(program, namespace=given_options().namespace_option)
    if not name or not (image or command):
        program = _ask(program, replicas, file)
    program = _keep_secrets(program, secrets)
    text = write_first_manifest(program)
    if file == _STDOUT:
        return echo_lines(text)
    path = Path(file or f"{program.name}.yaml")
    _write(path, text)
    click.echo(f"{path}: written")
    _warn_of_files_here(program)
    for secret in program.secrets.values():
        qualified = f"{program.namespace}/{secret}".removeprefix("/")
        click.echo(f"next: cloudless secret set {shlex.quote(qualified)}", err=True)
    click.echo(f"next: cloudless workload apply -f {shlex.quote(str(path))} --wait", err=True)


def _keep_secrets(program: Program, wanted: bool | None) -> Program:
    """Return the program with its passwords as secrets if that is wanted; say so if they stay in clear."""
    from cloudless.cli.operations.manifests.first_manifest import find_secrets, use_secrets

    found = find_secrets(program)
    if not found or wanted is False:
        return program
    names = ", ".join(found)
    if wanted is None and sys.stdin.isatty() and sys.stderr.isatty():
        wanted = click.confirm(f"Keep {names} as secrets, not in clear in the manifest?", default=True, err=True)
    if wanted:
        return use_secrets(program, found)
    click.echo(f"warning: the manifest has {names} in clear; --secrets writes them as secrets", err=True)
    return program


def _warn_of_files_here(program: Program) -> None:
    """Say so if a process is to use a file of the working folder: its tasks start elsewhere."""
    words = () if program.image else program.command
    for word in words:
        if not word.startswith("/") and Path(word).is_file():
            cure = "copy it to every node and give its absolute path, or write it into `files`"
            click.echo(f"warning: tasks do not find {word}, they start in an empty directory: {cure}", err=True)


def _read_files(files: tuple[Path, ...], given: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of the files, and say which have no value. Raises InvalidSpec, which names file and line."""
    from cloudless.cli.options.env_files import read_env_files
    from cloudless.errors import BadSettings, InvalidSpec

    unset: set[str] = set()
    try:
        found = read_env_files(files, os.environ, unset)
    except BadSettings as error:
        raise InvalidSpec(error.problems) from error
    for name in sorted(unset.difference(given)):
        click.echo(f"warning: {name} is left out: it has no value here; give one by --env {name}=VALUE", err=True)
    return found


def _read_env(given: tuple[str, ...]) -> dict[str, str]:
    for one in given:
        if "=" not in one[1:]:
            raise click.UsageError(f"--env {one}: write NAME=VALUE")
    return {name: value for name, _, value in (one.partition("=") for one in given)}


def _ask(program: Program, replicas: int | None, file: str | None) -> Program:
    """Return the program with what was missing, as a person answers. Raises UsageError without a terminal.

    What cannot be so is said at once, and asked again: nobody is to answer everything twice.
    """
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise click.UsageError("give NAME, and what runs: --image IMAGE or -- COMMAND…")
    _check(program, file)
    if not program.name:
        program = _ask_for(program, "name", "Name", default=_name_of_folder(), file=file)
    if not (program.image or program.command):
        program = _ask_for(program, "image", "Container image (empty: none, a command of the node)", default="")
    if not (program.image or program.command):
        program = _ask_for(program, "command", "Command", read=_split)
    if not (program.port or program.job):
        program = _ask_for(program, "port", "Port it listens on (0: none)", default=0, read=click.IntRange(0, 65535))
        if program.port:
            program = _ask_for(program, "health", "Path that answers once it is ready (empty: none)", default="")
    if replicas is None:
        program = _ask_for(program, "replicas", "Replicas", default=1, read=click.IntRange(0))
    return program


def _ask_for(
    program: Program,
    field: str,
    words: str,
    default: Any = None,
    read: Callable[[str], Any] = str,
    file: str | None = _STDOUT,
) -> Program:
    """Return the program with the answer to one question, which is asked until a manifest can have it."""
    from cloudless.errors import AlreadyExists, InvalidSpec

    def check(answer: str) -> Program:
        answered: Program = replace(program, **{field: read(answer)})
        try:
            _check(answered, file)
        except InvalidSpec as error:
            raise click.UsageError("; ".join(problem.message for problem in error.problems)) from error
        except AlreadyExists as error:
            raise click.UsageError(f"{error.message}; {error.hint}") from error
        return answered

    answered: Program = click.prompt(words, default=default, value_proc=check, err=True)
    return answered


def _check(program: Program, file: str | None) -> None:
    """Raise InvalidSpec for what is known already and cannot be so, AlreadyExists if the file is there."""
    from cloudless.cli.operations.manifests.first_manifest import write_first_manifest

    runs = program.image or program.command
    write_first_manifest(replace(program, name=program.name or "web", command=program.command if runs else ("true",)))
    path = Path(file or f"{program.name}.yaml")
    if file != _STDOUT and path.exists():
        raise _exists(path)


def _split(command: str) -> tuple[str, ...]:
    try:
        return tuple(shlex.split(command))
    except ValueError as error:
        raise click.UsageError(f"the command cannot be read: {error}") from error


def _name_of_folder() -> str:
    """Return the working folder's name as a workload may be called."""
    return re.sub(r"[^a-z0-9]+", "-", Path.cwd().name.lower()).strip("-")[:63].strip("-") or "web"


def _exists(path: Path) -> AlreadyExists:
    from cloudless.errors import AlreadyExists

    return AlreadyExists(f"{path} exists", hint="choose another with -f FILE; -f - prints the manifest")


def _write(path: Path, text: str) -> None:
    from cloudless.errors import InvalidSpec, Problem

    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise _exists(path) from None
    except OSError as error:
        raise InvalidSpec([Problem(str(path), error.strerror or str(error))]) from error
