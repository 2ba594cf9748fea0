"""Ask the user to confirm a risky step of a deployment."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cloudless.cli.client.sync_client import Client
from cloudless.cli.operations.volume_prompts import build_deletion_prompt, build_prompt, describe_cluster
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def confirm(client: Client, namespace: str, question: str, volumes: Sequence[PersistentVolume] = ()) -> None:
    """Ask `question` below the cluster, the namespace and the sizes of `volumes`. Raises Abort if the user declines."""
    if volumes:
        prompt = build_prompt(client, volumes, question)
    else:
        prompt = f"Cluster:   {describe_cluster(client)}\nNamespace: {namespace}\n{question}"
    _ask(prompt)


def confirm_deletion(client: Client, volumes: Sequence[PersistentVolume], *, purge: bool = False) -> None:
    """Ask whether to delete `volumes`. Raises Abort if the user declines."""
    _ask(build_deletion_prompt(client, volumes, purge=purge))


def _ask(prompt: str) -> None:
    """Print the lines separately, because the terminal guard indents the continuation lines of a message."""
    *lines, question = prompt.split("\n")
    for line in lines:
        click.echo(line, err=True)
    click.confirm(question, abort=True, err=True)
