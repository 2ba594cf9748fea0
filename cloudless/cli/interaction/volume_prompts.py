"""Confirmation prompts and result messages for commands that discard volume data.

Every prompt names the cluster, the namespace and the size of each volume, so that a user who is in the wrong context
or directory notices it before confirming.
"""

from __future__ import annotations

from collections.abc import Sequence

import click

from cloudless.cli.options.confirmation import confirm_plan, describe_cluster
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.standby_views import describe_loss
from cloudless.client.operations.volumes.backup_locations import has_backup_elsewhere
from cloudless.client.operations.volumes.volume_lookup import inspect_volumes
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.folder_names import find_folder_path, is_folder_name, replace_folder_names
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.data_directory_selection import describe_data
from cloudless.rpc.v1.volume_pb2 import GetVolumeResponse, PersistentVolume, VolumeDetails
from cloudless.rpc.v1.volume_protection_pb2 import FailOverVolumeResponse

_WITHOUT_DATA = {"RELEASED": "released", "RESTORE_FAILED": "not restored"}
_UNDO = (
    "You can undo the deletion within 24 hours with `cloudless volume undelete`, unless the node runs low on "
    "disk space."
)
_NO_UNDO = "Undoing a deletion requires free disk space on the node."


def confirm(prompt: str, *, option: str = "--yes") -> None:
    """Show a multi-line confirmation prompt, which `option` would have skipped.

    Raises Abort if the user declines, and Conflict if there is no terminal.
    """
    *details, question = prompt.split("\n")
    for line in details:  # separately, because the terminal guard indents the continuation lines of a write
        click.echo(replace_folder_names(line), err=True)
    confirm_plan(replace_folder_names(question), yes=False, option=option)


def build_deletion_prompt(client: Client, volumes: Sequence[PersistentVolume], *, purge: bool = False) -> str:
    """Build the confirmation prompt for deleting volumes. The prompt states whether the deletion can be undone."""
    details = inspect_volumes(client, volumes)
    with_data = [
        (volume, detail) for volume, detail in zip(volumes, details, strict=True) if volume.state not in _WITHOUT_DATA
    ]
    permanent = [volume.name for volume, detail in with_data if not detail.undoable]
    reasons = (_explain_permanent_deletion(volume, detail) for volume, detail in with_data if not detail.undoable)
    causes = " ".join(dict.fromkeys(reasons))
    subject = "this volume" if len(volumes) == 1 else f"these {len(volumes)} volumes"
    if all(volume.state == "COPY" for volume in volumes):
        subject = "this copy" if len(volumes) == 1 else f"these {len(volumes)} copies"
    if purge:
        question = f"Permanently delete {subject}?"
    elif not with_data:
        question = f"Delete {subject}? Existing copies of the data will not be deleted."
    elif not permanent:
        question = f"{_UNDO}\nDelete {subject}?"
    elif len(permanent) == len(with_data):
        question = f"This deletion cannot be undone. {causes}\nPermanently delete {subject}?"
    else:
        question = (
            f"These volumes will be deleted permanently: {', '.join(permanent)}. {causes} The other volumes are "
            f"moved to the trash. {_UNDO}\nDelete {subject}?"
        )
    return _format_prompt(volumes, details, question)


def _explain_permanent_deletion(volume: PersistentVolume, details: VolumeDetails) -> str:
    if volume.state == "LOST":
        return f"Node {volume.node_id} has already lost the volume."
    if reason := details.permanent_reason:
        return f"{reason[0].upper()}{reason[1:]}."
    return f"Node {volume.node_id} is offline or has been removed." if volume.state == "OFFLINE" else _NO_UNDO


def describe_remaining_data(response: GetVolumeResponse) -> str:
    """Return a sentence that states where the data of a volume remains after a release, or "" if it has no node."""
    volume = response.volume
    if volume.state == "LOST":
        copy = next((copy for copy in response.copies if copy.id == volume.id), None)
        if copy is None:
            return f"Node {volume.node_id} has already lost the data."
        return f"A copy of the data remains on node {copy.node_id}."
    if volume.state == "OFFLINE":
        return f"If the disk of node {volume.node_id} still works, a copy of the data remains there."
    return f"A copy of the data remains on node {volume.node_id}." if volume.node_id else ""


def describe_refill(name: str) -> str:
    """Unlike a named volume, a folder's volume does not start empty, but with files that can be long outdated."""
    if not is_folder_name(name):
        return ""
    return f"The new volume gets the files that `up` last uploaded from {find_folder_path(name) or 'the local folder'}."


def build_prompt(client: Client, volumes: Sequence[PersistentVolume], question: str) -> str:
    """Return a confirmation prompt that describes the affected volumes and ends with `question`.

    The prompt lists the cluster, the namespaces, and the volumes with their sizes.
    """
    return _format_prompt(volumes, inspect_volumes(client, volumes), question)


def _format_prompt(volumes: Sequence[PersistentVolume], details: Sequence[VolumeDetails], question: str) -> str:
    lines = [f"Cluster:   {describe_cluster()}"]
    for namespace in sorted({volume.namespace for volume in volumes}):
        lines.append(f"Project:   {namespace}")
        lines += [
            f"  {replace_folder_names(_describe_volume(volume, detail))}"
            for volume, detail in zip(volumes, details, strict=True)
            if volume.namespace == namespace
        ]
    return "\n".join([*lines, question])


def _describe_volume(volume: PersistentVolume, details: VolumeDetails) -> str:
    size = format_size(details.size_bytes) if details.HasField("size_bytes") else "size unknown"
    if volume.drive:
        return f"{volume.name} (on network drive {volume.drive}): {size}"
    if volume.state in _WITHOUT_DATA:
        return f"{volume.name} ({_WITHOUT_DATA[volume.state]}): no data"
    return f"{volume.name} ({describe_data(volume, now_ms())}): {size}" if volume.state else f"{volume.name}: {size}"


def confirm_failover(client: Client, plan: FailOverVolumeResponse, *, yes: bool, host_is_off: bool) -> bool:
    """Ask what the options have not answered, and return whether the old host is confirmed to be off.

    Raises Abort or Conflict.
    """
    if plan.needs_confirmation and not host_is_off:
        lines = [
            *describe_loss(plan),
            f"The cluster cannot stop the containers on node {plan.from_node_id}. If the host is still running, two "
            "servers will accept writes.",
            f"Is node {plan.from_node_id} powered off, and do you want to fail over to node {plan.to_node_id}?",
        ]
        option = "--host-is-off" if yes else "--yes --host-is-off"
        confirm(build_prompt(client, plan.volumes, "\n".join(lines)), option=option)
        return True
    if not yes:
        lines = [*describe_loss(plan), f"Fail over to node {plan.to_node_id}?"]
        confirm(build_prompt(client, plan.volumes, "\n".join(lines)))
    return host_is_off


def confirm_release(client: Client, response: GetVolumeResponse, name: str, *, yes: bool, host_is_off: bool) -> None:
    """Ask what the options have not answered. `name` includes the namespace. Raises Abort or Conflict."""
    volume = response.volume
    if volume.drive and not host_is_off:
        node = f"node {volume.node_id}" if volume.node_id else "the node of its container"
        question = (
            f"Is {node} powered off? If the node is still running, its container and a new container may both write to "
            f"{volume.drive} and corrupt the data."
        )
        confirm(build_prompt(client, [volume], question), option="--host-is-off")
    elif not volume.drive and not yes:
        backup = f"The volume has a backup. To use the backup instead, run `cloudless backup restore {name}`."
        lines = [
            backup if has_backup_elsewhere(volume) else "",
            describe_refill(name.rpartition("/")[2]),
            f"Recreate volume {name} without its data? {describe_remaining_data(response)}".rstrip(),
        ]
        # Without a record there are only copies, which remain.
        confirm(build_prompt(client, [volume] if volume.name else [], "\n".join(filter(None, lines))))
