"""Select the project of a command, and confirm the changes to it."""

from __future__ import annotations

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.global_options import given_options
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.errors import UserError


def select_namespace(project: str | None) -> str:
    """Use `-n`, the argument, or the Compose file. Call this before `current()` applies the context's namespace."""
    from cloudless.core.compose.names import to_object_name
    from cloudless.core.keys import NAME_PATTERN

    selection = ProjectOptions(namespace=given_options().namespace)
    if project and not given_options().namespace_option:
        return project if NAME_PATTERN.fullmatch(project) else to_object_name(project)
    try:
        return selection.namespace or selection.resolve_namespace(selection.load())
    except UserError as error:
        error.hint = "pass the name of the project as an argument; `cloudless compose ls` lists the projects"
        raise


def confirm_plan(question: str, *, yes: bool) -> None:
    if yes:
        return
    if not confirmation.is_interactive():
        raise UserError("nothing was changed, because there is no terminal to confirm the plan", hint="add -y")
    click.confirm(question, abort=True, err=True)
