"""The layout of snapshots in the pool. The functions block, and raise OSError.

::

    snapshots/<volume ID>@<snapshot ID>/data            the read-only subvolume
    snapshots/<volume ID>@<snapshot ID>/snapshot.json   the `StoredSnapshot`
    snapshots/.staging-<random>/                        a snapshot that is being captured or received

A staging directory gets its final name only after its contents are on disk. A deletion removes the subvolume first,
which is atomic and works in a full pool. A directory with a final name and a subvolume is therefore always complete.
"""

from __future__ import annotations

import json
import os
import re
import stat
from dataclasses import asdict, dataclass, fields
from pathlib import Path

from cloudless.adapters.btrfs import subvolumes
from cloudless.adapters.host.durable_files import sync_directory, write_durably
from cloudless.errors import FieldViolation, InvalidSpec

SUBVOLUME = "data"
METADATA = "snapshot.json"
STAGING_PREFIX = ".staging-"
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredSnapshot:
    """A snapshot on this node. It was either `received` from another node, or captured here.

    A `final` snapshot was captured for a move, after the volume's tasks had stopped.
    """

    volume_id: str
    id: str
    captured_at_ms: int = 0
    undo: bool = False
    label: str = ""
    received: bool = False
    final: bool = False

    @property
    def name(self) -> str:
        return build_name(self.volume_id, self.id)


def build_name(volume_id: str, snapshot_id: str) -> str:
    """Return the name of a snapshot's directory. Raises InvalidSpec."""
    if not _ID.fullmatch(volume_id) or not _ID.fullmatch(snapshot_id):
        raise InvalidSpec([FieldViolation("snapshot", "the volume ID or the snapshot ID is invalid")])
    return f"{volume_id}@{snapshot_id}"


def is_complete(directory: Path) -> bool:
    """Incomplete snapshots are deleted, so this function avoids `is_dir`, which hides I/O errors since Python 3.14."""
    try:
        return not directory.name.startswith(STAGING_PREFIX) and stat.S_ISDIR(os.stat(directory / SUBVOLUME).st_mode)
    except (FileNotFoundError, NotADirectoryError):
        return False


def read_all(root: Path) -> list[StoredSnapshot]:
    """Return the complete snapshots, oldest first."""
    snapshots = [_read(root / name) for name in os.listdir(root) if "@" in name and is_complete(root / name)]
    return sorted(snapshots, key=lambda snapshot: (snapshot.id, snapshot.volume_id))


def _read(directory: Path) -> StoredSnapshot:
    try:
        values = json.loads((directory / METADATA).read_bytes())
        return StoredSnapshot(**{field.name: values[field.name] for field in fields(StoredSnapshot)})
    except (OSError, ValueError, KeyError, TypeError):
        # Damaged metadata must not hide the data, or allow the agent to delete it to free space.
        volume_id, _, snapshot_id = directory.name.partition("@")
        return StoredSnapshot(volume_id=volume_id, id=snapshot_id, received=True)


def publish(staging: Path, snapshot: StoredSnapshot) -> None:
    """Give a staging directory its final name. Its subvolume must already be on disk."""
    directory = staging.with_name(snapshot.name)
    if is_complete(directory):
        return
    remove(directory)
    write_durably(staging / METADATA, json.dumps(asdict(snapshot)))
    staging.rename(directory)
    sync_directory(directory.parent)


def remove(path: Path) -> None:
    """Delete a snapshot's directory, or whatever a damaged stream has created. Never follow symlinks."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
    elif subvolumes.is_subvolume(path):
        subvolumes.delete_subvolume(path)
    else:
        for name in sorted(os.listdir(path), key=lambda name: name != SUBVOLUME):
            remove(path / name)
        path.rmdir()
