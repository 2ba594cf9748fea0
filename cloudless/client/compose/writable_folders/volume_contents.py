"""Read the files of a small volume into memory, and write a selection of them to a local directory."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Collection
from pathlib import Path, PurePosixPath

from cloudless.client.operations.file_copy.extraction import extract_archive
from cloudless.client.operations.file_copy.target_name import CONTENTS
from cloudless.client.operations.volumes.volume_export import receive_data
from cloudless.client.operations.volumes.volume_lookup import get_volume, inspect_volumes
from cloudless.client.progress import report_step
from cloudless.client.transport.rpc_catalog import EXPORT_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.core.volumes.database_detection import SERVER_MARKERS, SQLITE_HEADER
from cloudless.core.volumes.folder_safeguards import SQLITE_SIDE_FILE_SUFFIXES
from cloudless.errors import TooLarge, Unavailable
from cloudless.rpc.v1.volume_restore_pb2 import ExportVolumeRequest, ExportVolumeResponse

VOLUME_BYTES_MAX = 64 << 20
_DISK_OVERHEAD_FACTOR = 4
"""Small files use more disk space than their size."""
_EXPORT_TIMEOUT_S = 60.0
_ROOT = PurePosixPath()


class VolumeContents:
    """The regular files in the archive of a volume. Databases are omitted, because they cannot be synced by file."""

    def __init__(self, archive: bytes) -> None:
        self.files: dict[PurePosixPath, bytes] = {}
        self._members: dict[PurePosixPath, tarfile.TarInfo] = {}
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as reader:
            _require_small(sum(member.size for member in reader))  # A sparse file is larger than its archive.
            for member in reader:
                path = PurePosixPath(member.name)
                self._members[path] = member
                if member.isfile() and (content := reader.extractfile(member)):
                    self.files[path] = content.read()
        databases = self._find_databases()
        self.files = {path: data for path, data in self.files.items() if databases.isdisjoint((path, *path.parents))}

    def extract(self, paths: Collection[PurePosixPath], directory: Path) -> None:
        """Write the files at `paths`, and create their parent directories. Raises Conflict or OSError."""
        parents = {parent for path in paths for parent in path.parents}
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as writer:
            for path in sorted({*parents, *paths}):
                writer.addfile(self._build_header(path), io.BytesIO(self.files.get(path, b"")))
        if not directory.exists():
            directory.mkdir(parents=True)
            directory.chmod(self._build_header(_ROOT).mode)  # The next sync applies this mode to the volume.
        extract_archive(iter([archive.getvalue()]), str(directory), CONTENTS)

    def _build_header(self, path: PurePosixPath) -> tarfile.TarInfo:
        header = tarfile.TarInfo(str(path))
        original = self._members[path]
        header.type = tarfile.REGTYPE if path in self.files else tarfile.DIRTYPE
        header.mode = original.mode & 0o777 | (0o600 if header.isfile() else 0o700)
        header.size = original.size
        header.mtime = original.mtime
        return header

    def _find_databases(self) -> set[PurePosixPath]:
        directories = {path.parent for path in self._members if path.name in SERVER_MARKERS}
        sqlite_files = [path for path, data in self.files.items() if data.startswith(SQLITE_HEADER)]
        suffixes = ("", *SQLITE_SIDE_FILE_SUFFIXES)
        return directories | {path.with_name(path.name + suffix) for path in sqlite_files for suffix in suffixes}


def read_volume(client: Client, namespace: str, name: str) -> VolumeContents:
    """Raises TooLarge if the volume exceeds VOLUME_BYTES_MAX, and CloudlessError if the export fails."""
    _require_small(_estimate_min_size_bytes(client, namespace, name))  # An export first copies the whole volume.
    archive = io.BytesIO()
    request = ExportVolumeRequest(namespace=namespace, name=name)
    with report_step(f"read volume {name}"):
        responses = client.stream(EXPORT_VOLUME, request, timeout_s=_EXPORT_TIMEOUT_S)
        size_bytes = next(responses, ExportVolumeResponse()).summary.size_bytes
        _require_small(size_bytes)
        if not receive_data(responses, archive.write, size_bytes):
            raise Unavailable("the archive of the volume is incomplete")
    return VolumeContents(archive.getvalue())


def _estimate_min_size_bytes(client: Client, namespace: str, name: str) -> int:
    """Return 0 if the node does not report the volume's disk usage in time."""
    (details,) = inspect_volumes(client, [get_volume(client, namespace, name).volume])
    return details.size_bytes // _DISK_OVERHEAD_FACTOR


def _require_small(size_bytes: int) -> None:
    if size_bytes > VOLUME_BYTES_MAX:
        raise TooLarge(f"the volume is larger than {VOLUME_BYTES_MAX >> 20} MiB")
