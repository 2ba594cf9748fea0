"""The output of `backup files`."""

from __future__ import annotations

from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.serialization import to_plain
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.quantities import format_size
from cloudless.rpc.v1.volume_restore_pb2 import BackedUpFile

BACKUP_FILES: Listing[BackedUpFile] = Listing(
    kind="file",
    name=lambda file: file.path,
    columns=(
        Column("TYPE", lambda file: file.type),
        Column("SIZE", lambda file: format_size(file.size_bytes) if file.type == "file" else "-"),
        Column("MODIFIED", lambda file: format_backup_time(file.modified_at_ms)),
        Column("PATH", lambda file: f"{file.path} -> {file.link_target}" if file.link_target else file.path),
    ),
    plain=to_plain,
)
