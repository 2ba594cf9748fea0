"""The `volume` commands, which manage persistent volumes."""

from __future__ import annotations

import sys
from contextlib import nullcontext, suppress
from pathlib import Path

import click

from cloudless.cli.commands.protect.cleanup import cleanup
from cloudless.cli.commands.volumes import volume_clone, volume_protection, volume_undo
from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes, confirm_plan, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE, VOLUME
from cloudless.cli.options.volume_names import (
    is_path,
    resolve_if_attended,
    resolve_new_volume,
    resolve_volume,
    resolve_with_prompt,
)
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import dry_run_option, if_revision_option, request_id_option, validate_dry_run
from cloudless.errors import Denied, InvalidSpec, NotFound


@click.group(cls=LazyGroup)
def volume() -> None:
    """Manage persistent volumes. A persistent volume keeps its data when containers are replaced.

    For a relative bind mount, pass the path instead of a name: ./db in the project's directory, or PROJECT/./db.
    """


@volume.command("list", cls=Command)
@click.option(
    "--deleted", is_flag=True, help="List the deleted volumes that can still be restored, with their expiration times."
)
def list_volumes(deleted: bool) -> None:
    """List persistent volumes, including leftover copies on nodes."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import VOLUMES
    from cloudless.client.operations.volumes import volume_lookup

    options = current()
    with options.client() as client:
        if deleted:
            from cloudless.cli.interaction.deleted_volumes import show_deleted

            return show_deleted(client, options)
        volumes = volume_lookup.list_volumes(client, options.namespace, read=options.read())
    show_list(
        options,
        VOLUMES,
        volumes,
        empty="no volumes found",
    )


@volume.command("get", cls=Command)
@click.argument("name", type=VOLUME)
def get(name: str) -> None:
    """Show volume NAME, its copies and its standby."""
    from cloudless.cli.output.formats import show_fields, show_list, show_plain
    from cloudless.cli.output.object_views import VOLUMES
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.standby_views import describe_copy, describe_protection
    from cloudless.client.operations.volumes.volume_lookup import get_volume, list_folder_mounts

    options = current()
    with options.client() as client:
        response = None
        with suppress(NotFound, InvalidSpec, Denied):  # A literal name avoids the slow import of the Compose loader.
            response = None if is_path(name) else get_volume(client, *options.target(name), read=options.read())
        if response is None:
            response = get_volume(client, *resolve_volume(name), read=options.read())
        mounts = list_folder_mounts(client, response.volume, read=options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    show_list(options, VOLUMES, [*([response.volume] if response.HasField("volume") else []), *response.copies])
    copies = (describe_copy(response.volume, copy) for copy in response.copies)
    details = [*(("Mounted at", mount) for mount in mounts), *describe_protection(response.volume), *copies]
    if options.output != "name" and details:
        click.echo()
        show_fields(options, details)


volume.add_command(volume_protection.protect)
volume.add_command(volume_protection.unprotect)
volume.add_command(volume_protection.failover)
volume.add_command(volume_protection.acknowledge)
volume.add_command(cleanup)
volume.add_command(volume_clone.clone)
volume.add_command(volume_undo.snapshots)
volume.add_command(volume_undo.revert)


@volume.command("import", cls=Command)
@click.argument("name")
@click.option(
    "--file",
    "-f",
    "source",
    required=True,
    type=click.Path(exists=True, allow_dash=True),
    metavar="ARCHIVE|DIR|-",
    help="Source of the data: a tar archive (optionally .gz, .bz2 or .xz), a directory, or - for an archive "
    "on standard input.",
)
@click.option(
    "--node",
    "node_id",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to create the volume on. Default: the node with the project's other volumes, if any; "
    "otherwise, a node with Docker and enough free space.",
)
@click.option("--subpath", default="", metavar="DIR", help="Import only this directory of the source.")
@request_id_option
def import_(name: str, source: str, node_id: str, subpath: str, request_id: str) -> None:
    """Create volume NAME from an archive or a directory, preserving file ownership and permissions.

    NAME is a named volume, the path of a relative bind mount, or WORKLOAD.VOLUME.SLOT. The command fails if the volume
    already exists. Stop any program that writes to the source files first.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.archive_subpath import select_subpath
    from cloudless.client.operations.volumes.volume_archive import read_archive, read_archive_descriptor
    from cloudless.client.operations.volumes.volume_import import import_volume

    options = current()
    namespace, name = resolve_new_volume(name)
    with options.client() as client:
        archive = read_archive_descriptor(sys.stdin.fileno(), source) if source == "-" else read_archive(source)
        if subpath:
            archive = select_subpath(archive, subpath)
        node_id = import_volume(client, namespace, name, archive, node_id, request_id=request_id, warn_if_empty=True)
    show_done(options, "volume", qualified(namespace, name), f"imported on {node_id}")


@volume.command("export", cls=Command)
@click.argument("name", type=VOLUME)
@click.option(
    "--file",
    "-f",
    "destination",
    required=True,
    type=click.Path(dir_okay=False, readable=False, allow_dash=True),
    metavar="ARCHIVE|-",
    help="Tar archive to create (optionally .gz, .bz2 or .xz), or - for standard output.",
)
@click.option("--id", "volume_id", default="", metavar="ID", help="Export the copy of the volume that has this ID.")
@click.option(
    "--freeze-timeout",
    type=Duration(),
    default="10s",
    show_default=True,
    help="Fail the export if it would freeze the volume's containers for longer.",
)
@click.option("--yes", "-y", is_flag=True, help="Replace an existing file without asking.")
def export(name: str, destination: str, volume_id: str, freeze_timeout: float, yes: bool) -> None:
    """Save the files of volume NAME as a tar archive, which `volume import` accepts.

    The archive is consistent even if containers are writing to the volume. As in a backup, they may be frozen
    briefly.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.terminal import echo_bytes
    from cloudless.client.operations.volumes.volume_export import create_archive, export_volume
    from cloudless.core.text.quantities import format_size

    options, to_stdout = current(), destination == "-"
    namespace, name = resolve_volume(name, exact=yes and Path(destination).is_file())
    if to_stdout and sys.stdout.isatty():
        raise click.UsageError("cannot write an archive to a terminal; redirect the output, or specify a file")
    if not to_stdout and Path(destination).is_file():
        confirm_plan(f"Replace the file {destination}?", yes=yes)
    output = nullcontext(echo_bytes) if to_stdout else create_archive(Path(destination))
    with options.client() as client, output as write:
        summary = export_volume(client, namespace, name, write, volume_id=volume_id, freeze_timeout_s=freeze_timeout)
    freeze = f"; the containers were frozen for {summary.freeze_s:.2f} s" if summary.freeze_s else ""
    click.echo(f"exported {format_size(summary.size_bytes)}{freeze}", err=True)
    if not to_stdout:
        show_done(options, "volume", qualified(namespace, name), f"exported to {destination}")


@volume.command("move", cls=Command)
@click.argument("name", type=VOLUME)
@click.option("--to", "node_id", type=NODE, default="", metavar="NODE", help="Node to move the volume to.")
@click.option("--cancel", is_flag=True, help="Cancel a move in progress and keep the volume on its current node.")
@wait_options(3600.0)
@request_id_option
@if_revision_option("volume")
@dry_run_option
def move(
    name: str,
    node_id: str,
    cancel: bool,
    wait: bool,
    wait_timeout: float,
    if_revision: int,
    request_id: str,
    dry_run: bool,
) -> None:
    """Move volume NAME and its container to another node.

    The container is stopped, the data is copied, and the container starts on the new node. The original data is kept
    until the copy is complete. If the move fails, the container starts again on its original node. Any other volumes
    that the container needs are also moved.

    A volume with a standby is copied while its container runs, which stops only for the transfer of the last changes.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.volume_move import (
        cancel_volume_move,
        dry_run_move,
        move_volume,
        wait_moved,
    )
    from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads

    if bool(node_id) == cancel:
        raise click.UsageError("specify either --to NODE or --cancel")
    validate_dry_run()
    options = current()
    namespace, name = resolve_if_attended(name)
    with options.client() as client:
        if dry_run:
            for moving in dry_run_move(client, namespace, name, node_id):
                status = "is on" if moving.node_id == node_id else f"would be moved from node {moving.node_id} to node"
                show_done(options, "volume", qualified(moving.namespace, moving.name), f"{status} {node_id}")
            return None
        if cancel:
            cancel_volume_move(client, namespace, name, request_id=request_id, if_revision=if_revision)
            return show_done(options, "volume", qualified(namespace, name), "stays on its current node")
        volumes = move_volume(client, namespace, name, node_id, request_id=request_id, if_revision=if_revision)
        for moving in volumes:
            status = (
                f"is on {node_id}"
                if moving.node_id == node_id
                else f"is being moved from node {moving.node_id} to node {node_id}"
            )
            show_done(options, "volume", qualified(moving.namespace, moving.name), status)
        if wait:
            wait_moved(client, namespace, name, node_id, wait_timeout)
            show_done(options, "volume", qualified(namespace, name), f"is on {node_id}")
            wait_for_workloads(client, volumes, wait_timeout)


@volume.command("adopt", cls=Command)
@click.argument("name", type=VOLUME)
@click.option(
    "--node",
    "node_id",
    type=NODE,
    default="",
    metavar="NODE",
    help="Replace the volume's data with the copy on NODE.",
)
@click.option(
    "--id",
    "volume_id",
    default="",
    metavar="ID",
    help="ID of the volume copy to restore the data from.",
)
@yes_option
@request_id_option
@if_revision_option("volume")
def adopt(name: str, node_id: str, volume_id: str, yes: bool, if_revision: int, request_id: str) -> None:
    """Replace the data of volume NAME with one of its stored copies.

    The next container starts on that node and uses the adopted data. The previous data is kept as a copy. If you do not
    select a copy with --node or --id, running the command again switches back.
    """
    from cloudless.cli.interaction.volume_prompts import build_prompt, confirm
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.volume_lifecycle import adopt_volume
    from cloudless.client.operations.volumes.volume_lookup import find_replaced

    options = current()
    namespace, name = resolve_with_prompt(name, yes=yes)
    with options.client() as client:
        current_data, copies = find_replaced(client, namespace, name)
        if current_data is not None and len(copies) == 1 and not (yes or node_id or volume_id):
            question = "Replace the volume's current data with the copy listed above?"
            confirm(build_prompt(client, [current_data, *copies], question))
        adopted = adopt_volume(
            client,
            namespace,
            name,
            node_id=node_id,
            volume_id=volume_id,
            request_id=request_id,
            if_revision=if_revision,
        )
    if current_data is not None and current_data.id != adopted.id:
        click.echo(
            f"note: the volume's previous data remains on node {current_data.node_id} as an unused copy", err=True
        )
        matching = [other for copy in copies if copy.id == adopted.id for other in copy.matching_volumes]
        if related := ", ".join(sorted({*current_data.standby.group, *matching} - {name})):
            click.echo(
                f"warning: the related volumes {related} are unchanged; adopt their matching copies too", err=True
            )
    show_done(options, "volume", qualified(namespace, name), f"adopted on {adopted.node_id}")


@volume.command("release", cls=Command)
@click.argument("name", type=VOLUME)
@yes_option
@click.option(
    "--host-is-off",
    is_flag=True,
    help="For a volume on a network drive, confirm that its container's host is powered off.",
)
@request_id_option
@if_revision_option("volume")
def release(name: str, yes: bool, host_is_off: bool, if_revision: int, request_id: str) -> None:
    """Detach volume NAME from a node that is permanently lost. The next container starts with an empty volume.

    The next container can start on any node. No data is deleted: if the node comes back, you can recover the data with
    `volume adopt`. The volume of a relative bind mount starts with the files that `up` last uploaded.

    A volume on a network drive keeps its data. Release such a volume only when the unresponsive node is powered off, so
    that its container can no longer write to the drive.
    """
    from cloudless.cli.interaction.volume_prompts import confirm_release
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.volume_lifecycle import release_volume
    from cloudless.client.operations.volumes.volume_lookup import get_volume

    options = current()
    namespace, name = resolve_if_attended(name, yes=yes)
    with options.client() as client:
        if not (yes and host_is_off):
            response = get_volume(client, namespace, name, read=options.read())
            confirm_release(client, response, qualified(namespace, name), yes=yes, host_is_off=host_is_off)
        release_volume(client, namespace, name, request_id=request_id, if_revision=if_revision)
    show_done(options, "volume", qualified(namespace, name), "released")


@volume.command("delete", cls=Command)
@click.argument("names", type=VOLUME, nargs=-1, required=True)
@click.option(
    "--node",
    "node_id",
    type=NODE,
    default="",
    metavar="NODE",
    help="Delete only the volume data on NODE.",
)
@click.option(
    "--id", "volume_id", default="", metavar="ID", help="Delete only the copy of the volume that has this ID."
)
@click.option(
    "--purge",
    is_flag=True,
    help="Delete the data immediately and permanently. You can also use this option to purge a volume that "
    "you deleted earlier.",
)
@yes_option
@request_id_option
@if_revision_option("volume")
@dry_run_option
def delete(
    names: tuple[str, ...],
    node_id: str,
    volume_id: str,
    purge: bool,
    yes: bool,
    if_revision: int,
    request_id: str,
    dry_run: bool,
) -> None:
    """Delete persistent volumes, or leftover copies of their data.

    A volume cannot be deleted while a container uses it. You can undo the deletion for 24 hours with `volume undelete`,
    unless the node runs low on disk space. If a name refers to several data directories, select one with --node or
    --id.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.interaction.removal_effects import describe_volume_deletion
    from cloudless.cli.interaction.volume_prompts import build_deletion_prompt, confirm
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.volume_lifecycle import (
        delete_volume,
        describe_deletion,
        plan_volume_deletion,
    )
    from cloudless.client.operations.volumes.volume_lookup import find_data

    validate_dry_run()
    options = current()
    if len(names) > 1 and (if_revision or request_id or volume_id):
        raise click.UsageError("--id, --if-revision and --request-id can be used only with a single volume")
    if request_id and node_id:
        raise click.UsageError(
            "--request-id cannot be combined with --node; use --id instead to select the copy of the volume"
        )
    with options.client() as client, defer_errors() as attempt:
        targets = []
        for namespace, name in (resolve_if_attended(text, yes=yes) for text in names):
            with attempt():
                target = plan_volume_deletion(
                    client,
                    namespace,
                    name,
                    node_id=node_id,
                    volume_id=volume_id,
                    purge=purge,
                    request_id=request_id,
                    read=options.read(),
                )
                if dry_run:
                    status = describe_volume_deletion(client, target, purge=purge)
                    show_done(options, "volume", qualified(namespace, name), status)
                    continue
                targets.append(target)
        if targets and not yes:
            prompt_volumes = targets
            if request_id:  # the target was not looked up, so it lacks the details for the prompt
                with suppress(NotFound):
                    prompt_volumes = [find_data(client, targets[0], purge=purge, read=options.read())]
            confirm(build_deletion_prompt(client, prompt_volumes, purge=purge))
        for selected in targets:
            with attempt():
                response = delete_volume(client, selected, purge=purge, request_id=request_id, if_revision=if_revision)
                is_lost = selected.state == "LOST"
                status = "deleted" if is_lost else describe_deletion(selected, response)
                show_done(options, "volume", qualified(selected.namespace, selected.name), status)


@volume.command("undelete", cls=Command)
@click.argument("name")
@click.option(
    "--as", "new_name", default="", metavar="NAME", help="Restore the volume under this name in the same project."
)
@click.option("--node", "node_id", type=NODE, default="", metavar="NODE", help="Node to restore the volume on.")
@click.option("--id", "volume_id", default="", metavar="ID", help="Restore the deleted volume with this ID.")
@request_id_option
@accepts_yes
def undelete(name: str, new_name: str, node_id: str, volume_id: str, request_id: str) -> None:
    """Restore the deleted volume NAME and its data. This is possible for 24 hours after the deletion.

    An existing volume is never replaced. If the name is in use again, choose another name with --as. If several deleted
    volumes have the same name, select one with --node or --id. `volume list --deleted` lists the deleted volumes.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.volumes.volume_lifecycle import undelete_volume
    from cloudless.client.operations.volumes.volume_paths import build_new_name

    options = current()
    namespace, name = resolve_volume(name)
    new_name = build_new_name(new_name.removeprefix(f"{namespace}/"), name)
    if "/" in new_name:
        raise click.UsageError(f"--as cannot move the volume out of project {namespace}; specify only the new name")
    with options.client() as client:
        node_id = undelete_volume(
            client, namespace, name, new_name=new_name, node_id=node_id, volume_id=volume_id, request_id=request_id
        ).node_id
    status = f"restored on {node_id}" if node_id else "restored"
    show_done(options, "volume", qualified(namespace, new_name or name), status)
