"""Select the project of a command."""

from __future__ import annotations

from cloudless.cli.compose.target_line import confirm_drill, print_target
from cloudless.cli.options.global_options import current, given_options
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.errors import UserError


def select_namespace(project: str | None, *, is_change: bool = True) -> str:
    """Use `-n`, the argument, or the Compose file. Call this before `current()` applies the context's namespace.

    Raises Conflict if the project belongs to another cluster.
    """
    from cloudless.client.compose.identity.target import verify_target
    from cloudless.core.compose.names import to_object_name
    from cloudless.core.name_patterns import NAME_PATTERN

    selection = ProjectOptions(
        namespace=given_options().namespace,
        announce=print_target if is_change else None,
        confirm_drill=confirm_drill,
        is_read_only=not is_change,
    )
    if project and not given_options().namespace_option:
        selection.name = project
        selection.namespace = project if NAME_PATTERN.fullmatch(project) else to_object_name(project)
    try:
        local = None if selection.namespace else selection.load()
    except UserError as error:
        error.hint = "select the project with `-n NAME`; `cloudless compose ls` lists the projects"
        raise
    with current().client() as client:
        verify_target(client, selection, local)
    return selection.resolve_namespace(local)
