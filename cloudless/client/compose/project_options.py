"""The options that select a Compose project and adjust its conversion."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from cloudless.errors import Conflict, UserError

if TYPE_CHECKING:
    from cloudless.core.compose.project import Project
    from cloudless.core.model import PreviewRecord


@dataclass(slots=True, kw_only=True)
class ProjectOptions:
    """The options shared by all `compose` commands.

    If `namespace` is empty, the namespace is derived from the project name. `same_project` skips the check that this
    checkout contains the project that is deployed under the same name. `variables` and `read_stdin` are passed to
    `load_project`. `update_secrets` is True to replace the cluster's secrets, False to keep them, or None to ask.
    `preview` selects a preview by name. Only the commands that deploy it fetch its `preview_record`.
    `accepted_risks` are the values of `--accept`. `announce` receives the cluster ID and a description of the project
    from `verify_target`, which also sets `is_verified`. `confirm_drill` receives the error for a mix-up of a cluster
    and its recovery drill, and returns if the user confirms the target. A command that `is_read_only` may read a drill.
    """

    files: tuple[str, ...] = ()
    name: str = ""
    directory: str = ""
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    moved_ports: dict[int, int] = field(default_factory=dict)
    namespace: str = ""
    preview: str = ""
    preview_record: PreviewRecord | None = None
    same_project: bool = False
    update_secrets: bool | None = None
    accepted_risks: tuple[str, ...] = ()
    announce: Callable[[str, str], None] | None = None
    confirm_drill: Callable[[Conflict], None] | None = None
    is_read_only: bool = False
    is_verified: bool = False
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    read_stdin: Callable[[int], bytes] | None = None

    def load(self, services: Sequence[str] = (), *, is_outline: bool = False) -> Project:
        """Load the project from its Compose files and enable the profiles of `services`. Raises UserError."""
        from cloudless.client.compose.project_loader import load_project

        return load_project(
            self.files,
            name=self.name,
            directory=self.directory,
            env_files=self.env_files,
            profiles=self.profiles,
            services=services,
            variables={**self.variables, **self._build_preview_variables()},
            read_stdin=self.read_stdin,
            is_outline=is_outline,
        )

    def find_project(self) -> Project | None:
        """Load the Compose project for a command that can also run without Compose files.

        Return None if the project is identified only by `-p` or `-n`.
        """
        if self.name and not self.files:
            return None
        try:
            return self.load()
        except UserError as error:
            if (self.name or self.namespace) and not self.files:
                return None
            error.hint = f"{error.hint}; ".removeprefix("; ") + (
                "to run this command without a Compose file, pass only `-p NAME`"
            )
            raise

    def find_local_project(self, name: str) -> Project | None:
        """Load the project in the working directory for a command that has only `-p`, if the project has that name.

        Scripts often pass `-p` with the name that the local project already has.
        """
        with suppress(UserError):
            project = replace(self, name="", files=()).load()
            return project if project.name == name else None
        return None

    def find_outline(self) -> Project | None:
        """Return the outline of the local project if it applies to a command that has only `-p` or `-n`.

        It applies if it has the same name or namespace, or if the user has selected an env file.
        """
        from cloudless.core.compose.names import to_object_name

        with suppress(UserError):
            outline = replace(self, name="").load(is_outline=True)
            is_same = outline.name == self.name or to_object_name(outline.name) == self.namespace
            return outline if is_same or self.env_files else None
        return None

    def _build_preview_variables(self) -> dict[str, str]:
        host = self.preview_record.host if self.preview_record else f"{self.preview}.invalid"
        values = {"": self.preview, "_HOST": host, "_URL": f"https://{host}"} if self.preview else {}
        return {f"CLOUDLESS_PREVIEW{suffix}": value for suffix, value in values.items()}

    def resolve_namespace(self, project: Project | None) -> str:
        namespace = self.resolve_project_namespace(project)
        if not self.preview:
            return namespace
        from cloudless.core.model.preview import build_preview_namespace  # Loading the model would slow down `ps`.

        return build_preview_namespace(namespace, self.preview)

    def resolve_project_namespace(self, project: Project | None) -> str:
        from cloudless.core.compose.names import to_object_name

        return self.namespace or to_object_name(project.name if project else self.name)
