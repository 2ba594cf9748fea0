"""Back up and restore a coordinator's identity files, such as its keys and certificates.

Each entry in `FILE_PARTS` defines the name and the files of one part. The cluster key is included because the CA keys
in the state are encrypted with it; without it, all nodes would have to re-enroll. A part is omitted if none of its
files exist. A restore writes the files before the coordinator first starts.
"""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.core.backups.state import IDENTITY
from cloudless.errors import CorruptBackup, DataDirInUse

_FILE_BYTES_MAX = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class FilePart:
    """A backup part that consists of files. The paths in `files` are relative to the identity directory."""

    name: str
    files: tuple[str, ...]


FILE_PARTS: tuple[FilePart, ...] = (FilePart(name=IDENTITY, files=("cluster.key", "authorities.json")),)


def collect_parts(directory: Path, kinds: Iterable[FilePart] = FILE_PARTS) -> dict[str, bytes]:
    """Read the coordinator's identity files and encode them for inclusion in a backup. Return the parts by name. Raises
    OSError.
    """
    parts = {}
    for kind in kinds:
        files = {
            name: {"mode": path.stat().st_mode & 0o777, "content": base64.b64encode(path.read_bytes()).decode()}
            for name in kind.files
            if (path := directory / name).is_file() and path.stat().st_size <= _FILE_BYTES_MAX
        }
        if files:
            parts[kind.name] = json.dumps({"format": 1, "files": files}, sort_keys=True).encode()
    return parts


def install_part(directory: Path, name: str, content: bytes, kinds: Iterable[FilePart] = FILE_PARTS) -> list[str]:
    """Restore identity files from a backup into `directory` and return the file names.

    Unknown parts and files are skipped. Raises CorruptBackup, OSError, or DataDirInUse if a file already exists with
    different content.
    """
    known = {file for kind in kinds if kind.name == name for file in kind.files}
    try:
        document = json.loads(content)
        files = {
            str(file): (int(entry["mode"]) & 0o700, base64.b64decode(entry["content"], validate=True))
            for file, entry in document["files"].items()
            if file in known
        }
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise CorruptBackup(f"part {name} of the backup cannot be parsed: {error!r}") from error
    for file, (_, raw) in files.items():
        if (directory / file).exists() and (directory / file).read_bytes() != raw:
            raise DataDirInUse(
                f"{directory / file} belongs to another cluster",
                hint=f"restore the backup with an empty identity directory; {directory} is not empty",
            )
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for file, (mode, raw) in sorted(files.items()):
        path = directory / file
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with atomic_writer(path) as target:  # A partially written key would look like another cluster's key.
            os.fchmod(target.fileno(), mode | 0o600)
            target.write(raw)
    return sorted(files)
