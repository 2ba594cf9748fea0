"""Determine a Compose project's files, directory, variables and name.

Command-line options take precedence over environment variables, which take precedence over `.env`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from posixpath import basename, dirname, join

from cloudless.core.compose.project import SourceLocation
from cloudless.core.compose.resolve.document_tree import NO_LOCATION, Node
from cloudless.core.compose.resolve.dotenv import read_dotenv
from cloudless.core.compose.resolve.file_loader import STDIN, FileLoader
from cloudless.core.compose.resolve.interpolation import interpolate
from cloudless.core.compose.resolve.short_syntax import is_remote
from cloudless.errors import NotFound

NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
REMOTE_FILE_UNSUPPORTED = "remote Compose files are not supported; download the file and use the local copy"
DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDES = tuple(f"{stem}.override.{end}" for stem in ("compose", "docker-compose") for end in ("yml", "yaml"))


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectOptions:
    """The Compose command-line options that select a project and its services.

    These are -f, -p, --project-directory, --env-file, --profile and the service names.
    """

    files: Sequence[str] = ()
    name: str = ""
    directory: str = ""
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Scope:
    """The files, base directory and variables of a top-level or included Compose project."""

    files: Sequence[Node]
    directory: str
    variables: Mapping[str, str]
    has_default_override: bool = False


def find_scope(request: ProjectOptions, sources: FileLoader) -> Scope:
    """Find a project's Compose files, directory and variables. Raises NotFound if no Compose file exists."""
    environment = sources.machine.environment
    env_files = [sources.locate(path) for path in request.env_files or split_list(environment.get("COMPOSE_ENV_FILES"))]
    dotenv_disabled = environment.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
    # The .env file in the working directory may point to a project directory that has its own .env file.
    start = _find_directory(request, request.files, sources)
    variables = add_env_files(
        environment, env_files or ([] if dotenv_disabled else find_dotenv(start, sources)), sources
    )
    listed = split_list(variables.get("COMPOSE_FILE"), variables.get("COMPOSE_PATH_SEPARATOR") or ":")
    sources.findings.raise_problems()
    files = request.files or listed or _search_compose_files(start, sources)
    directory = _find_directory(request, files, sources)
    if directory != start and not env_files and not dotenv_disabled:
        variables = add_env_files(variables, find_dotenv(directory, sources), sources)
    if any(map(is_remote, files)):
        sources.findings.add_error(NO_LOCATION, ("-f" if request.files else "COMPOSE_FILE",), REMOTE_FILE_UNSUPPORTED)
    sources.findings.raise_problems()
    has_default_override = len(files) > 1 and not (request.files or listed)
    return Scope([sources.locate(file) for file in files], directory, variables, has_default_override)


def find_name(request: ProjectOptions, scope: Scope, sources: FileLoader) -> Node:
    """Return the name of the Compose project.

    A name from the command line or the environment must already be valid. A name from a Compose file or the directory
    is normalized.
    """
    name_nodes = [
        document["name"]
        for file in scope.files
        for document in sources.read_documents(file) or ()
        if document["name"].value
    ]
    place = name_nodes[-1].place if name_nodes else NO_LOCATION
    if explicit_name := request.name or scope.variables.get(NAME_VARIABLE):
        if explicit_name != _normalize_name(explicit_name):
            message = "must contain only lowercase letters, digits, - and _, and must start with a letter or digit"
            sources.findings.add_error(NO_LOCATION, ("--project-name" if request.name else NAME_VARIABLE,), message)
        return Node(explicit_name, place)
    file_name = interpolate(name_nodes[-1], scope.variables, sources.findings, ("name",)).value if name_nodes else ""
    name = _normalize_name(file_name if isinstance(file_name, str) else "")
    if file_name and isinstance(file_name, str) and not name:
        message = "is ignored because it has no letters from a to z and no digits; the directory's name is used instead"
        sources.findings.warn(place, ("name",), message)
    name = name or _normalize_name(basename(scope.directory))
    if not name:
        message = (
            "cannot derive a project name because the directory name has no letters or digits; set a name "
            "with `name:` or -p"
        )
        sources.findings.add_error(SourceLocation(scope.directory, 0), (), message)
    return Node(name, place)


def find_dotenv(directory: str, sources: FileLoader) -> list[Node]:
    path = join(directory, ".env")
    return [Node(path)] if sources.machine.is_file(path) else []


def add_env_files(variables: Mapping[str, str], files: Sequence[Node], sources: FileLoader) -> dict[str, str]:
    """Merge the variables from env files into `variables`, without overriding existing values.

    A later file takes precedence over an earlier file.
    """
    from_files: dict[str, Node] = {}
    for file in files:
        text = sources.read_text(file, ("include", "env_file")) or ""
        from_files = read_dotenv(text, sources.name(file.value), variables, sources.findings, from_files)
    sources.findings.definitions = {**from_files, **sources.findings.definitions}
    return {**{name: node.value for name, node in from_files.items()}, **variables}


def split_list(text: str | None, separator: str = ",") -> list[str]:
    return [part.strip() for part in (text or "").split(separator) if part.strip()]


def _find_directory(request: ProjectOptions, files: Sequence[str], sources: FileLoader) -> str:
    first = next((dirname(sources.locate(file).value) for file in files if file != STDIN), ".")
    return str(sources.locate(join(".", request.directory or first)).value)


def _search_compose_files(start: str, sources: FileLoader) -> list[str]:
    for directory in _list_ancestors(start):
        if main := _pick_first_existing(directory, DEFAULT_FILES, sources):
            return main + _pick_first_existing(directory, _OVERRIDES, sources)
    raise NotFound(
        f"no compose.yaml or docker-compose.yml found in {start} or its parent directories",
        hint="specify the Compose file with -f",
    )


def _pick_first_existing(directory: str, names: Sequence[str], sources: FileLoader) -> list[str]:
    existing = [path for name in names if sources.machine.is_file(path := join(directory, name))]
    for other in existing[1:]:
        sources.findings.warn(
            SourceLocation(sources.name(other), 0),
            (),
            f"this Compose file is ignored because the file {basename(existing[0])} takes precedence",
        )
    return existing[:1]


def _list_ancestors(directory: str) -> Iterator[str]:
    yield directory
    while directory != dirname(directory):
        yield (directory := dirname(directory))


def _normalize_name(name: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")
