"""Print the first line of a command that changes a project, and ask about a target that may be a mistake."""

from __future__ import annotations

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.global_options import current
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict


def print_target(binding_id: str, project: str) -> None:
    from cloudless.core.compose.safeguards.cluster_binding import DRILL_SUFFIX

    cluster_id = binding_id.removesuffix(DRILL_SUFFIX)
    options = current()
    context = options.find_context()
    is_own = context is not None and context.cluster_id in ("", cluster_id)  # --coordinator can select another cluster.
    name = context.name if context is not None and is_own else options.addresses()[0]
    click.echo(escape_controls(f"cluster {name} (ID {binding_id}), {project}"), err=True)


def confirm_drill(mismatch: Conflict) -> None:
    """Raise `mismatch` if there is no terminal, and Abort if the user declines."""
    if not confirmation.is_interactive():
        raise mismatch
    click.echo(escape_controls(f"warning: {mismatch.message}"), err=True)
    confirmation.confirm_plan("Use this cluster anyway?", yes=False)
