"""Print the first line of a command that changes a project."""

from __future__ import annotations

import click

from cloudless.cli.options.global_options import current
from cloudless.core.text.control_characters import escape_controls


def print_target(cluster_id: str, project: str) -> None:
    options = current()
    context = options.find_context()
    is_own = context is not None and context.cluster_id in ("", cluster_id)  # --coordinator can select another cluster.
    name = context.name if context is not None and is_own else options.addresses()[0]
    click.echo(escape_controls(f"cluster {name} (ID {cluster_id}), {project}"), err=True)
