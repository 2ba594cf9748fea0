"""`volume list|get|import|move|adopt|release|delete|undelete`: data that outlives tasks."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.names import NODE, VOLUME
from cloudless.errors import NotFound

if TYPE_CHECKING:
    from cloudless.rpc.v1.common_pb2 import WriteOptions


@click.group(cls=LazyGroup)
def volume() -> None:
    """Manage persistent volumes, the data that outlives tasks."""


def _write_options(command: Any) -> Any:
    command = click.option(
        "--if-revision", default=0, metavar="N", help="Apply only if the volume is still at revision N."
    )(command)
    return click.option(
        "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
    )(command)


@volume.command("list", cls=Command)
@click.option("--deleted", is_flag=True, help="List the deleted volumes that can be undeleted, and when they expire.")
def list_volumes(deleted: bool) -> None:
    """List persistent volumes and their copies."""
    from cloudless.cli.client.methods import LIST_VOLUMES
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.views import VOLUMES
    from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest

    options = current()
    with options.client() as client:
        if deleted:
            from cloudless.cli.operations.deleted_volumes import show_deleted

            return show_deleted(client, options)
        found = client.call(LIST_VOLUMES, ListVolumesRequest(read=options.read(), namespace=options.namespace)).volumes
    show_list(options, VOLUMES, found, empty="no persistent volumes: a manifest asks for them by `persistent: true`")


@volume.command("get", cls=Command)
@click.argument("name", type=VOLUME)
def get(name: str) -> None:
    """Show volume NAME and the copies of it."""
    from cloudless.cli.client.methods import GET_VOLUME
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.plain import to_plain
    from cloudless.cli.output.views import VOLUMES
    from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        answer = client.call(GET_VOLUME, GetVolumeRequest(read=options.read(), namespace=namespace, name=name))
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(answer))
    show_list(options, VOLUMES, [*([answer.volume] if answer.HasField("volume") else []), *answer.copies])


@volume.command("import", cls=Command)
@click.argument("name")
@click.option(
    "--file",
    "-f",
    "source",
    required=True,
    type=click.Path(exists=True, allow_dash=True),
    metavar="ARCHIVE|DIR|-",
    help="A tar archive (also .gz, .bz2 or .xz), a directory, or - for an archive on standard input.",
)
@click.option(
    "--node",
    "node_id",
    type=NODE,
    default="",
    metavar="NODE",
    help="The node that is to have it. Default: that of the namespace's other claims, else one with Docker and room.",
)
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
def import_(name: str, source: str, node_id: str, request_id: str) -> None:
    """Create volume NAME from an archive or a directory, with its owners and modes.

    NAME is a claim or WORKLOAD.VOLUME.SLOT. Refused if the volume exists. Stop whatever writes to the files first.
    """
    from cloudless.cli.operations.volume_archive import read_archive
    from cloudless.cli.operations.volume_import import import_volume
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        archive = read_archive(source)
        node_id = import_volume(
            client, namespace, name, archive, node_id, lambda words: click.echo(words, err=True), request_id
        )
    show_done(options, "volume", qualified(namespace, name), f"imported on {node_id}")


@volume.command("move", cls=Command)
@click.argument("name", type=VOLUME)
@click.option("--to", "node_id", type=NODE, default="", metavar="NODE", help="The node that is to have the data.")
@click.option("--cancel", is_flag=True, help="Leave a volume that is being moved where it is.")
@click.option("--wait", is_flag=True, help="Wait until the volume is there.")
@click.option("--wait-timeout", default=3600.0, show_default=True, metavar="SECONDS", help="Time limit for --wait.")
@_write_options
def move(
    name: str, node_id: str, cancel: bool, wait: bool, wait_timeout: float, if_revision: int, request_id: str
) -> None:
    """Move the data of volume NAME to another node, and its task with it.

    The task stops, its data are copied, and it starts on the other node. Until the copy is complete the old data stay;
    if something fails, the task starts where it was. Other volumes that the task needs move, too.
    """
    from cloudless.cli.client.methods import CANCEL_VOLUME_MOVE, MOVE_VOLUME
    from cloudless.cli.operations.moving import wait_moved
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.volume_pb2 import CancelVolumeMoveRequest, MoveVolumeRequest

    if bool(node_id) == cancel:
        raise click.UsageError("give either --to NODE or --cancel")
    options, write = current(), _write(request_id, if_revision)
    namespace, name = options.target(name)
    with options.client() as client:
        if cancel:
            client.call(CANCEL_VOLUME_MOVE, CancelVolumeMoveRequest(options=write, namespace=namespace, name=name))
            return show_done(options, "volume", qualified(namespace, name), "stays where it is")
        request = MoveVolumeRequest(options=write, namespace=namespace, name=name, node_id=node_id)
        for moving in client.call(MOVE_VOLUME, request).volumes:
            done = f"is on {node_id}" if moving.node_id == node_id else f"moves from {moving.node_id} to {node_id}"
            show_done(options, "volume", qualified(moving.namespace, moving.name), done)
        if wait:
            wait_moved(client, namespace, name, node_id, wait_timeout)
            show_done(options, "volume", qualified(namespace, name), f"is on {node_id}")


@volume.command("adopt", cls=Command)
@click.argument("name", type=VOLUME)
@click.option("--node", "node_id", type=NODE, default="", metavar="NODE", help="Take the copy on this node.")
@click.option("--id", "volume_id", default="", metavar="ID", help="Take the copy with this id.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@_write_options
def adopt(name: str, node_id: str, volume_id: str, yes: bool, if_revision: int, request_id: str) -> None:
    """Use the copy of volume NAME that a node holds. The next task starts there, with its data.

    The volume's current data become a copy. Unless you select the copy, repeating the command switches back.
    """
    from cloudless.cli.client.methods import ADOPT_VOLUME
    from cloudless.cli.operations.left_volumes import has_person
    from cloudless.cli.operations.volume_prompts import build_prompt, confirm, find_replaced
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.volume_pb2 import AdoptVolumeRequest

    options = current()
    namespace, name = options.target(name)
    request = AdoptVolumeRequest(
        options=_write(request_id, if_revision), namespace=namespace, name=name, node_id=node_id, id=volume_id
    )
    with options.client() as client:
        current_data, copies = find_replaced(client, namespace, name)
        if current_data is not None and not (yes or node_id or volume_id) and len(copies) == 1 and has_person():
            confirm(build_prompt(client, [current_data, *copies], "Use the copy instead of the current data?"))
        adopted = client.call(ADOPT_VOLUME, request).volume
    if current_data is not None and current_data.id != adopted.id:
        click.echo(f"note: the previous data on {current_data.node_id} are now a copy", err=True)
    show_done(options, "volume", qualified(namespace, name), f"adopted on {adopted.node_id}")


@volume.command("release", cls=Command)
@click.argument("name", type=VOLUME)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@_write_options
def release(name: str, yes: bool, if_revision: int, request_id: str) -> None:
    """Give up the data of volume NAME, whose node is lost. The next task starts with an empty volume on any node.

    Nothing is deleted: if the node returns, `volume adopt` takes the data back. On a network drive the data stay the
    same: release such a volume when the silent node is off, so that its task surely writes no more.
    """
    from cloudless.cli.client.methods import GET_VOLUME, RELEASE_VOLUME
    from cloudless.cli.operations.volume_prompts import build_prompt, confirm
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest, ReleaseVolumeRequest

    options = current()
    namespace, name = options.target(name)
    request = ReleaseVolumeRequest(options=_write(request_id, if_revision), namespace=namespace, name=name)
    with options.client() as client:
        if not yes:
            asked = GetVolumeRequest(read=options.read(), namespace=namespace, name=name)
            held = client.call(GET_VOLUME, asked).volume
            kept = f" The data stay on node {held.node_id} as a copy." if held.node_id else ""
            question = f"Start volume {name} again without its data?{kept}"
            if held.drive:
                question = (
                    f"Is node {held.node_id or 'of its task'} off? Two tasks that write to {held.drive} destroy data."
                )
            # Without a record there are only copies, and the coordinator rejects the request.
            confirm(build_prompt(client, [held] if held.name else [], question))
        client.call(RELEASE_VOLUME, request)
    show_done(options, "volume", qualified(namespace, name), "released")


@volume.command("delete", cls=Command)
@click.argument("names", type=VOLUME, nargs=-1, required=True)
@click.option("--node", "node_id", type=NODE, default="", metavar="NODE", help="Delete only the data on this node.")
@click.option("--id", "volume_id", default="", metavar="ID", help="Delete only the data with this id.")
@click.option("--purge", is_flag=True, help="Remove the data now and permanently, also of an already deleted volume.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@_write_options
def delete(
    names: tuple[str, ...], node_id: str, volume_id: str, purge: bool, yes: bool, if_revision: int, request_id: str
) -> None:
    """Delete volumes NAMES, or copies of them. A volume that a task uses cannot be deleted.

    You can undo the deletion for 24 hours with `volume undelete`, unless the node runs short of space. If a name refers
    to several sets of data, select one with --node or --id.
    """
    from cloudless.cli.client.methods import DELETE_VOLUME
    from cloudless.cli.operations.several import several
    from cloudless.cli.operations.volume_data import find_data
    from cloudless.cli.operations.volume_prompts import build_deletion_prompt, confirm, describe_deletion
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest, PersistentVolume

    options = current()
    if len(names) > 1 and (if_revision or request_id or volume_id):
        raise click.UsageError("--id, --if-revision and --request-id are for one volume")
    if request_id and node_id:
        raise click.UsageError("with --request-id say by --id which data, not by --node")
    with options.client() as client, several() as attempt:
        chosen = []
        for namespace, name in map(options.target, names):
            with attempt():
                wanted = PersistentVolume(namespace=namespace, name=name, node_id=node_id, id=volume_id)
                if not request_id:
                    wanted = find_data(client, options.read(), wanted, purge=purge)
                chosen.append(wanted)
        if chosen and not yes:
            # With --request-id the request must not depend on the lookup: a retry has to be identical.
            shown = chosen
            if request_id:
                with suppress(NotFound):
                    shown = [find_data(client, options.read(), chosen[0], purge=purge)]
            confirm(build_deletion_prompt(client, shown, purge=purge))
        for one in chosen:
            with attempt():
                request = DeleteVolumeRequest(
                    options=_write(request_id, if_revision),
                    namespace=one.namespace,
                    name=one.name,
                    node_id=one.node_id,
                    id=one.id,
                    purge=purge,
                )
                done = describe_deletion(one.namespace, one.name, client.call(DELETE_VOLUME, request))
                show_done(options, "volume", qualified(one.namespace, one.name), done)


@volume.command("undelete", cls=Command)
@click.argument("name")
@click.option("--as", "new_name", default="", metavar="NAME", help="Restore it under this name, in its namespace.")
@click.option("--node", "node_id", type=NODE, default="", metavar="NODE", help="Restore the volume on this node.")
@click.option("--id", "volume_id", default="", metavar="ID", help="Restore the deleted volume with this id.")
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
@accepts_yes
def undelete(name: str, new_name: str, node_id: str, volume_id: str, request_id: str) -> None:
    """Restore volume NAME with its data, within 24 hours of its deletion.

    An existing volume is never replaced: if the name is in use again, choose another with --as. If several deleted
    volumes have the name, select one with --node or --id. `volume list --deleted` shows them.
    """
    from cloudless.cli.client.methods import UNDELETE_VOLUME
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.volume_pb2 import UndeleteVolumeRequest

    options = current()
    namespace, name = options.target(name)
    new_name = new_name.removeprefix(f"{namespace}/")
    if "/" in new_name:
        raise click.UsageError(f"--as cannot move the volume out of namespace {namespace}: give only the new name")
    request = UndeleteVolumeRequest(
        options=_write(request_id, 0), namespace=namespace, name=name, id=volume_id, node_id=node_id, new_name=new_name
    )
    with options.client() as client:
        node_id = client.call(UNDELETE_VOLUME, request).volume.node_id
    done = f"restored on {node_id}" if node_id else "restored"
    show_done(options, "volume", qualified(namespace, new_name or name), done)


def _write(request_id: str, if_revision: int) -> WriteOptions:
    from cloudless.rpc.v1.common_pb2 import WriteOptions

    return WriteOptions(request_id=request_id, if_revision=if_revision)
