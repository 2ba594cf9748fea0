"""The record of where the agent's data is stored, and of a move that is in progress."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.errors import HostNotReady

RECORD_FILE = Path("/etc/cloudless/agent-data.json")
DUE_FILE = RECORD_FILE.with_suffix(".due")
FAILURE_FILE = Path("/run/cloudless-data-move-failure.json")
"""The record of an abandoned move, for as long as a full or broken disk keeps it from replacing `RECORD_FILE`."""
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
    old_store_id: str = ""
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
    def is_copying(self) -> bool:
        return self.phase in (COPYING, VERIFYING)

    @property
    def old_disk(self) -> str:
        """The `disk` before the last move, or "" if that was the first move."""
        old_copy = Path(self.old_copy)
        return str(old_copy.parents[1]) if old_copy.parts[-2:] == (STORE, STORE_DATA) else ""


def parse_record(text: str) -> DataLocation:
    """Raises ValueError."""
    stored = json.loads(text)
    return DataLocation(**{field.name: stored[field.name] for field in fields(DataLocation) if field.name in stored})


def format_record(location: DataLocation) -> str:
    return json.dumps(asdict(location))


def apply_failure(stored: DataLocation, failure: DataLocation) -> DataLocation:
    """Return `stored` with the result of its move, if that is the move whose failure `FAILURE_FILE` records."""
    is_abandoned = stored.phase and failure.error and stored.target_id == failure.target_id
    return replace(stored, phase="", error=failure.error) if is_abandoned else stored


def load_host_record(path: Path = RECORD_FILE, failure_file: Path = FAILURE_FILE) -> DataLocation:
    """Return the record of the host's installed agent. Raises HostNotReady."""
    stored = _read_record(path)
    return apply_failure(stored, _read_record(failure_file)) if stored.phase else stored


def _read_record(path: Path) -> DataLocation:
    try:
        return parse_record(path.read_text())
    except (FileNotFoundError, PermissionError):
        return DataLocation()
    except (OSError, ValueError) as error:
        raise HostNotReady(f"cannot read {path}: {error}", hint="repair or restore that file") from error


def load_record(data_dir: Path, path: Path = RECORD_FILE, failure_file: Path = FAILURE_FILE) -> DataLocation:
    """Return the record of a data directory. The host's record does not apply to other agents on the host."""
    unmoved = DataLocation(data_dir=str(data_dir.resolve()))
    location = load_host_record(path, failure_file)
    return location if location.data_dir == unmoved.data_dir else unmoved


def save_record(location: DataLocation, path: Path = RECORD_FILE) -> None:
    write_durably(path, format_record(location) + "\n")


def has_store(disk: str, store_id: str) -> bool:
    return bool(store_id) and _read_store_id(disk) == store_id


def has_old_copy(location: DataLocation) -> bool:
    """Return whether the old copy is at its path. Another disk, even the current one, may be mounted there by now."""
    if not location.old_disk:
        return bool(location.old_copy) and Path(location.old_copy).is_dir() and not Path(location.old_copy).is_symlink()
    if location.old_store_id:
        return has_store(location.old_disk, location.old_store_id)
    return _read_store_id(location.old_disk) not in ("", location.store_id)


def _read_store_id(disk: str) -> str:
    try:
        return Path(disk, STORE, STORE_ID).read_text()
    except OSError:
        return ""
