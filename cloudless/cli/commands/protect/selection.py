"""Select the project of a command."""

from __future__ import annotations

from cloudless.cli.options.global_options import given_options
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.errors import UserError


def select_namespace(project: str | None) -> str:
    """Use `-n`, the argument, or the Compose file. Call this before `current()` applies the context's namespace."""
    from cloudless.core.compose.names import to_object_name
    from cloudless.core.name_patterns import NAME_PATTERN

    selection = ProjectOptions(namespace=given_options().namespace)
    if project and not given_options().namespace_option:
        return project if NAME_PATTERN.fullmatch(project) else to_object_name(project)
    try:
        return selection.namespace or selection.resolve_namespace(selection.load())
    except UserError as error:
        error.hint = "pass the name of the project as an argument; `cloudless compose ls` lists the projects"
        raise
