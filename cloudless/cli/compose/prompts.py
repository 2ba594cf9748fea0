"""Ask the user to confirm a risky step of a deployment."""

from __future__ import annotations

import click

from cloudless.cli.interaction.volume_prompts import build_deletion_prompt, build_prompt
from cloudless.cli.interaction.volume_prompts import confirm as ask
from cloudless.cli.options import confirmation as terminal
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.transport.sync_client import Client
from cloudless.core.confirmation import build_unconfirmed_error


def confirm(client: Client, confirmation: Confirmation) -> None:
    """Show the cluster, the namespace and the volume sizes, and ask for confirmation. Raises Abort or Conflict."""
    if not terminal.is_interactive():
        raise build_unconfirmed_error(confirmation.problem, "add --yes")
    for line in confirmation.details:
        click.echo(line, err=True)
    if confirmation.deletes_volumes:
        ask(build_deletion_prompt(client, confirmation.volumes, purge=confirmation.purge))
    elif confirmation.volumes:
        ask(build_prompt(client, confirmation.volumes, confirmation.question))
    else:
        ask_in_namespace(confirmation.namespace, confirmation.question)


def ask_in_namespace(namespace: str, question: str, *, option: str = "--yes") -> None:
    """Show the cluster and the namespace, and ask for confirmation. Raises Abort or Conflict."""
    ask(f"Cluster:   {describe_cluster()}\nProject:   {namespace}\n{question}", option=option)
