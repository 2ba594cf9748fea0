"""Define the output for undo snapshots and reverts."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import Column, Listing, show_done, show_plain
from cloudless.cli.output.serialization import to_plain
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.rpc.v1.objects_pb2 import UndoSnapshot
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.volume_undo_pb2 import RevertVolumeResponse


def _format_size(snapshot: UndoSnapshot) -> str:
    return format_size(snapshot.size_bytes) if snapshot.size_bytes else "-"


def _format_expiry(snapshot: UndoSnapshot) -> str:
    return format_backup_time(snapshot.expires_at_ms) if snapshot.expires_at_ms else "-"


UNDO_SNAPSHOTS: Listing[UndoSnapshot] = Listing(
    "snapshot",
    lambda snapshot: str(snapshot.number),
    (
        Column("SNAPSHOT", lambda snapshot: str(snapshot.number)),
        Column("TAKEN", lambda snapshot: format_backup_time(snapshot.captured_at_ms)),
        Column("BEFORE", lambda snapshot: snapshot.label),
        Column("SIZE", _format_size, optional=True),
        Column("EXPIRES", _format_expiry, optional=True),
        Column("DIRECTORY", lambda snapshot: snapshot.source_id, wide=True),
    ),
    to_plain,
)


def build_revert_question(snapshot: UndoSnapshot) -> str:
    return (
        f"Snapshot {snapshot.number} was taken at {format_backup_time(snapshot.captured_at_ms)}, before "
        f"{snapshot.label}. All later writes are undone, and the current data is kept as a copy.\n"
        "Revert the data and restart the containers?"
    )


def show_revert(
    options: Options, response: RevertVolumeResponse, volumes: Sequence[PersistentVolume], action: str
) -> None:
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response) | {"volumes": [to_plain(volume) for volume in volumes]})
    outcome = f"{action} to its state before {response.snapshot.label}; the replaced data is kept as a copy"
    outcome += " (see `cloudless volume get`)"
    for volume in volumes:
        show_done(options, "volume", qualified(volume.namespace, volume.name), outcome)
