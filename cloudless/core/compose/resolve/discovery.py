"""Which files make the project, in which directory, with which variables and under which name.

What the command is told goes before the environment, and that before `.env`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from posixpath import basename, dirname, join

from cloudless.core.compose.project import Place
from cloudless.core.compose.resolve.dotenv import read_dotenv
from cloudless.core.compose.resolve.interpolation import interpolate
from cloudless.core.compose.resolve.short_forms import is_remote
from cloudless.core.compose.resolve.sources import STDIN, Sources
from cloudless.core.compose.resolve.tree import NOWHERE, Node
from cloudless.errors import NotFound

NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
REMOTE = "is not on this machine, and remote files are not fetched: download it, and name the copy"
_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDES = tuple(f"{stem}.override.{end}" for stem in ("compose", "docker-compose") for end in ("yml", "yaml"))


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """Compose's own options: -f, -p, --project-directory, --env-file, --profile, and the services that are named."""

    files: Sequence[str] = ()
    name: str = ""
    directory: str = ""
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Scope:
    """A project, or one that it includes: its files, where their relative paths begin, and their variables."""

    files: Sequence[Node]
    directory: str
    variables: Mapping[str, str]


def find_scope(request: Request, sources: Sources) -> Scope:
    """Raises NotFound where there is no Compose file."""
    environment = sources.machine.environment
    env_files = [sources.locate(one) for one in request.env_files or split_list(environment.get("COMPOSE_ENV_FILES"))]
    is_off = environment.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
    # The .env of the working directory may say where the project is, which may have one too.
    start = _find_directory(request, request.files, sources)
    variables = add_env_files(environment, env_files or ([] if is_off else find_dotenv(start, sources)), sources)
    listed = split_list(variables.get("COMPOSE_FILE"), variables.get("COMPOSE_PATH_SEPARATOR") or ":")
    sources.findings.raise_problems()
    files = request.files or listed or _search(start, sources)
    directory = _find_directory(request, files, sources)
    if directory != start and not env_files and not is_off:
        variables = add_env_files(variables, find_dotenv(directory, sources), sources)
    if any(map(is_remote, files)):
        sources.findings.refuse(NOWHERE, ("-f" if request.files else "COMPOSE_FILE",), REMOTE)
    sources.findings.raise_problems()
    return Scope([sources.locate(file) for file in files], directory, variables)


def find_name(request: Request, scope: Scope, sources: Sources) -> Node:
    """Return the project's name. One that is given must be fit; that of a file or directory is made so."""
    written = [one["name"] for file in scope.files for one in sources.read_documents(file) or () if one["name"].value]
    place = written[-1].place if written else NOWHERE
    if given := request.name or scope.variables.get(NAME_VARIABLE):
        if given != _normalise(given):
            cure = "must be of small letters, digits, - and _, and begin with a letter or digit"
            sources.findings.refuse(NOWHERE, ("--project-name" if request.name else NAME_VARIABLE,), cure)
        return Node(given, place)
    said = interpolate(written[-1], scope.variables, sources.findings, ("name",)).value if written else ""
    name = _normalise(said if isinstance(said, str) else "") or _normalise(basename(scope.directory))
    if not name:
        cure = "has no letter or digit in its name to call the project by: give it one with `name:` or -p"
        sources.findings.refuse(Place(scope.directory, 0), (), cure)
    return Node(name, place)


def find_dotenv(directory: str, sources: Sources) -> list[Node]:
    path = join(directory, ".env")
    return [Node(path)] if sources.machine.is_file(path) else []


def add_env_files(variables: Mapping[str, str], files: Sequence[Node], sources: Sources) -> dict[str, str]:
    """Return the variables, and those of the files that are not among them. A later file goes before an earlier one."""
    found: dict[str, Node] = {}
    for file in files:
        text = sources.read_text(file, ("include", "env_file")) or ""
        found = read_dotenv(text, sources.name(file.value), variables, sources.findings, found)
    return {**{name: node.value for name, node in found.items()}, **variables}


def split_list(text: str | None, separator: str = ",") -> list[str]:
    return [part.strip() for part in (text or "").split(separator) if part.strip()]


def _find_directory(request: Request, files: Sequence[str], sources: Sources) -> str:
    first = next((dirname(sources.locate(file).value) for file in files if file != STDIN), ".")
    return str(sources.locate(join(".", request.directory or first)).value)


def _search(start: str, sources: Sources) -> list[str]:
    for directory in _list_upwards(start):
        if main := _pick(directory, _FILES, sources):
            return main + _pick(directory, _OVERRIDES, sources)
    raise NotFound(f"no compose.yaml or docker-compose.yml is in {start} or above", hint="name the file with -f")


def _pick(directory: str, names: Sequence[str], sources: Sources) -> list[str]:
    there = [path for name in names if sources.machine.is_file(path := join(directory, name))]
    for other in there[1:]:
        sources.findings.warn(Place(sources.name(other), 0), (), f"is not read, since {basename(there[0])} is there")
    return there[:1]


def _list_upwards(directory: str) -> Iterator[str]:
    yield directory
    while directory != dirname(directory):
        yield (directory := dirname(directory))


def _normalise(name: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")
