"""Data types for a resolved Compose project.

In a resolved project, all files are merged, variables are interpolated, and short syntax is expanded to long syntax.
The document has the same structure as the output of `docker compose config --format json`, except that `$` is not
escaped. The project records the source line of each key and list item, so that messages can refer to that line.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

KeyPath = tuple[str | int, ...]
"""A path from the root of the document, such as ("services", "web", "ports", 0, "target")."""


@dataclass(frozen=True, slots=True, order=True)
class SourceLocation:
    """A location in a source file, given as a user-facing file name and a 1-based line number."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


@dataclass(frozen=True, slots=True)
class EmptyInput:
    """A variable or env file that supplies nothing to the setting at `path`."""

    name: str
    path: KeyPath
    may_be_literal: bool = False
    """Whether the name may be a part of a password with an unescaped dollar sign."""
    is_optional: bool = False
    """Whether the project has no reference to the variable without a default, such as `${NAME}`."""

    @property
    def service(self) -> str:
        return str(self.path[1]) if self.path[0] == "services" else ""


@dataclass(frozen=True, slots=True)
class ClusterBinding:
    """The cluster that a project belongs to. `source` is the line or variable that names it."""

    cluster_id: str
    source: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectInputs:
    """The files and the names of the variables that a project was resolved from, and its settings for the safeguards.

    `read_files` has the display name of every Compose file and env file. `compose_files` are relative to the project
    directory. With `has_default_override`, the second of them was loaded although the user did not name it.
    """

    read_files: tuple[str, ...] = ()
    compose_files: tuple[str, ...] = ()
    has_default_override: bool = False
    set_variables: tuple[str, ...] = ()
    empty_variables: tuple[EmptyInput, ...] = ()
    empty_env_files: tuple[EmptyInput, ...] = ()
    bindings: tuple[ClusterBinding, ...] = ()
    confirm_risks: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Project:
    """A fully resolved Compose project.

    `directory` and the paths in `document` are absolute.

    - `places`: the source locations of values from the files. Values added by defaults have no location.
    - `disabled`: the services whose profiles are not active.
    - `local_paths`: maps each bind mount source that is relative or starts with `~` to its original spelling.
    - `variables`: the variables from the environment and `.env`.
    - `warnings`: complete sentences, each with its source location.
    """

    name: str
    directory: str
    files: tuple[str, ...]
    document: Mapping[str, Any]
    places: Mapping[KeyPath, SourceLocation] = field(default_factory=dict)
    disabled: tuple[str, ...] = ()
    local_paths: Mapping[str, str] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()
    inputs: ProjectInputs = field(default_factory=ProjectInputs)

    def find_location(self, path: KeyPath) -> SourceLocation:
        """Return the source location of `path`, or of its closest ancestor that has a location."""
        prefixes = (path[:length] for length in range(len(path), 0, -1))
        return next(
            (self.places[prefix] for prefix in prefixes if prefix in self.places), SourceLocation(self.files[0], 0)
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The checkout that a project is deployed from, and the user who deploys it.

    `path` is the project directory relative to the repository root. `directory` is empty for a Compose file that was
    deployed from the web console.
    """

    host: str
    directory: str
    user: str = ""
    remotes: tuple[str, ...] = ()
    path: str = ""

    def __str__(self) -> str:
        if not self.directory:
            return "the web console"
        if not self.remotes:
            return f"{self.host}:{self.directory}"
        return self.remotes[0] if self.path == "." else f"{self.remotes[0]}//{self.path}"


def format_path(path: KeyPath) -> str:
    """Format a key path for messages, for example `services.web.ports[0].target`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).removeprefix(".")
