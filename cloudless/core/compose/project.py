"""A Compose project, resolved: all files merged, variables filled in, every short form written long.

The document has the shape that `docker compose config --format json` prints, except that a `$` is not doubled. Each of
its keys and items knows the line that it came from, so that whatever is said of it can name that line.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

KeyPath = tuple[str | int, ...]
"""From the top of the document, as in ("services", "web", "ports", 0, "target")."""


@dataclass(frozen=True, slots=True, order=True)
class Place:
    """A line of a file, counted from 1; the file is named as a person would look for it."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


@dataclass(frozen=True, slots=True, kw_only=True)
class Project:
    """`directory` is absolute, and so are the paths in `document`.

    `places` has what was written, not what a default has added. `disabled` are the services that profiles leave out.
    `local_paths`: each source of a bind mount that was written relative or with `~`, and how it was written.
    `variables` are those of the environment and of `.env`. `warnings` are whole sentences, each with its place.
    """

    name: str
    directory: str
    files: tuple[str, ...]
    document: Mapping[str, Any]
    places: Mapping[KeyPath, Place] = field(default_factory=dict)
    disabled: tuple[str, ...] = ()
    local_paths: Mapping[str, str] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()

    def place_of(self, path: KeyPath) -> Place:
        """Return where something was written, or else the nearest thing around it."""
        around = (path[:length] for length in range(len(path), 0, -1))
        return next((self.places[one] for one in around if one in self.places), Place(self.files[0], 0))


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """A checkout and the user who deploys from it. `path` is the project directory relative to the repository."""

    host: str
    directory: str
    user: str = ""
    remotes: tuple[str, ...] = ()
    path: str = ""

    def __str__(self) -> str:
        if not self.remotes:
            return f"{self.host}:{self.directory}"
        return self.remotes[0] if self.path == "." else f"{self.remotes[0]}//{self.path}"


def format_path(path: KeyPath) -> str:
    """Return a path as messages have it: `services.web.ports[0].target`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).removeprefix(".")
