"""Which project a person means, and what is to be changed of it on the way."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cloudless.errors import UserError

if TYPE_CHECKING:
    from cloudless.core.compose.project import Project


@dataclass(slots=True, kw_only=True)
class Choice:
    """The options of `compose`. An empty `namespace` is derived from the project's name.

    `same_project` skips the check that this checkout contains the project that is deployed under its name.
    """

    files: tuple[str, ...] = ()
    name: str = ""
    directory: str = ""
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    moved_ports: dict[int, int] = field(default_factory=dict)
    namespace: str = ""
    same_project: bool = False

    def load(self, services: Sequence[str] = ()) -> Project:
        """Return the project of the files, with the profiles of `services` switched on. Raises UserError."""
        from cloudless.cli.compose.loading import load_project

        return load_project(
            self.files,
            name=self.name,
            directory=self.directory,
            env_files=self.env_files,
            profiles=self.profiles,
            services=services,
        )

    def find_project(self) -> Project | None:
        """Return the project for a command that can do without its files; None where `-p` or `-n` has to do."""
        if self.name and not self.files:
            return None
        try:
            return self.load()
        except UserError as error:
            if (self.name or self.namespace) and not self.files:
                return None
            error.hint = f"{error.hint}; ".removeprefix("; ") + "with `-p NAME` alone this command needs no file"
            raise

    def name_namespace(self, project: Project | None) -> str:
        from cloudless.core.compose.names import name_object

        return self.namespace or name_object(project.name if project else self.name)
