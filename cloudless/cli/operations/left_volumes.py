"""Say which volumes have their data on a node that is drained or removed: their tasks wait for it."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence

import click

from cloudless.cli.client.methods import LIST_VOLUMES
from cloudless.cli.client.sync_client import Client
from cloudless.cli.operations.volume_prompts import build_prompt, confirm
from cloudless.cli.output.views import qualified
from cloudless.core.volumes.choices import COPY
from cloudless.errors import UserError
from cloudless.rpc.v1.node_pb2 import BoundTask
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest, PersistentVolume


def list_left(client: Client, node_id: str) -> list[str]:
    """Return the names of the volumes whose data are on a node."""
    return [qualified(volume.namespace, volume.name) for volume in _list_on_node(client, node_id)]


def _list_on_node(client: Client, node_id: str) -> list[PersistentVolume]:
    """Return a node's volumes without copies. The list is empty if the coordinators do not support volumes."""
    try:
        found = client.call(LIST_VOLUMES, ListVolumesRequest()).volumes
    except UserError:
        return []
    return [volume for volume in found if volume.node_id == node_id and volume.id and volume.state != COPY]


def warn_stopped(client: Client, node_id: str, bound: Iterable[BoundTask]) -> None:
    """Say which tasks of a node that is empty now have no place elsewhere, unless their volumes have moved since."""
    used = {qualified(one.namespace, one.volume) for one in bound}
    for name in sorted(used.intersection(list_left(client, node_id)) if used else ()):
        cure = f"until `cloudless node uncordon {node_id}` or `cloudless volume move {name} --to NODE`"
        click.echo(f"warning: the task with volume {name} is down {cure}", err=True)


def has_person() -> bool:
    """Return whether a person can answer: a program gives no terminal."""
    return sys.stdin.isatty()


def confirm_removal(client: Client, node_id: str) -> None:
    """Ask for confirmation before removing a node that has volumes. Without a terminal there is no prompt."""
    if has_person() and (volumes := _list_on_node(client, node_id)):
        question = f"Node {node_id} has the only copy of these data. Remove it from the cluster?"
        confirm(build_prompt(client, volumes, question))


def warn_removed(node_id: str, left: Sequence[str]) -> None:
    """Say what waits for a node that was removed, and what can be done without it."""
    if left:
        what = (
            f"the data of volume {', '.join(left)} are on {node_id} only: their tasks wait until its agent runs again"
        )
        click.echo(f"warning: {what}, or until `cloudless volume release` gives the data up", err=True)
