"""The record of where the agent's data is stored, and of a move that is in progress."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.errors import HostNotReady

RECORD_FILE = Path("/etc/cloudless/agent-data.json")
STORE, STORE_ID, STORE_DATA = "cloudless-data", "id", "data"
MOVED_MARKER = "moved"
REQUESTED, COPYING, VERIFYING = "requested", "copying", "verifying"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataLocation:
    """`disk` is the directory that the user has named, or "" if the data has never moved."""

    data_dir: str = ""
    disk: str = ""
    store_id: str = ""
    old_copy: str = ""
    target: str = ""
    """The destination of the last move that has not succeeded. It may contain a partial copy with `target_id`."""
    target_id: str = ""
    phase: str = ""
    """Empty unless a move is in progress."""
    error: str = ""

    @property
    def content_dir(self) -> Path:
        """The directory that contains the current data, with or without the bind mount."""
        return Path(self.disk, STORE, STORE_DATA) if self.disk else Path(self.data_dir)

    @property
    def old_copy_root(self) -> Path:
        """The directory to delete with the old copy."""
        old_copy = Path(self.old_copy)
        return old_copy.parent if old_copy.parts[-2:] == (STORE, STORE_DATA) else old_copy


def parse_record(text: str) -> DataLocation:
    """Raises ValueError."""
    stored = json.loads(text)
    return DataLocation(**{field.name: stored[field.name] for field in fields(DataLocation) if field.name in stored})


def format_record(location: DataLocation) -> str:
    return json.dumps(asdict(location))


def load_record(data_dir: Path, path: Path = RECORD_FILE) -> DataLocation:
    """Return the record of a data directory. The host's record does not apply to other agents on the host."""
    unmoved = DataLocation(data_dir=str(data_dir.resolve()))
    try:
        location = parse_record(path.read_text())
    except (FileNotFoundError, PermissionError):
        return unmoved
    except (OSError, ValueError) as error:
        raise HostNotReady(f"cannot read {path}: {error}", hint="repair or restore that file") from error
    return location if location.data_dir == unmoved.data_dir else unmoved


def save_record(location: DataLocation, path: Path = RECORD_FILE) -> None:
    write_durably(path, format_record(location) + "\n")


def has_store(disk: str, store_id: str) -> bool:
    try:
        return bool(store_id) and Path(disk, STORE, STORE_ID).read_text() == store_id
    except OSError:
        return False
