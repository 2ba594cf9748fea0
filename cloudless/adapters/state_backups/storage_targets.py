"""Store backups in a directory or in an S3-compatible bucket.

A target stores each backup under its file name. An empty `.NAME.verified` file marks a backup that was read back
successfully. Files with other names are ignored. Every call blocks, so run it in a thread. Failures raise TargetFailed
with the location and a hint.

    target                     location                                         visible to
    ─────────────────────────  ───────────────────────────────────────────────  ───────────────────────────
    "" (not set)               <data dir>/backups on the coordinator            that coordinator
    /a/path                    that directory                                   all coordinators, if shared
    s3://bucket/prefix         the bucket; endpoint and credentials come from   all coordinators
                               the environment (AWS_ENDPOINT_URL_S3, AWS_…)
"""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Protocol

from cloudless.adapters.host.durable_files import remove_durably, sync_directory, write_durably
from cloudless.adapters.state_backups.file_format import check
from cloudless.core.backups.state import BackupName, parse_name
from cloudless.errors import CorruptBackup, NotFound, TargetFailed

_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class StoredBackup:
    """A backup that is stored in a target.

    `verified` means that the backup was read back successfully and has not been found damaged since.
    """

    named: BackupName
    size_bytes: int
    verified: bool = False


class BackupTarget(Protocol):
    """A storage location for backups.

    `location` is a description for display. `shared` means that all coordinators see the same backups.
    """

    location: str
    shared: bool

    def list(self) -> list[StoredBackup]:
        """Return the stored backups, oldest first."""
        ...

    def put(self, path: Path) -> None:
        """Atomically copy the local backup file at `path` to the backup target. The source file may be moved."""
        ...

    def read(self, name: str) -> Iterator[bytes]: ...
    def delete(self, name: str) -> None: ...

    def mark(self, name: str, *, verified: bool) -> None:
        """Mark a stored backup as verified or unverified."""
        ...


def read_back(target: BackupTarget, name: str, secret: bytes | None) -> None:
    """Verify a stored backup by reading it back from the backup target. If the backup is intact, mark it as verified.

    Raises CorruptBackup, WrongKey, InvalidSpec (for a newer format), NotFound or TargetFailed.
    """
    try:
        _check_stored(target, name, secret)
    except CorruptBackup:  # the data may have been altered in transit
        _check_stored(target, name, secret)
    target.mark(name, verified=True)


def _check_stored(target: BackupTarget, name: str, secret: bytes | None) -> None:
    pieces = target.read(name)
    with contextlib.closing(pieces):  # type: ignore[type-var]  # every target returns a generator
        reader = _ChunkReader(pieces)
        try:
            check(reader, secret)
        except CorruptBackup as error:
            size_bytes = reader.received_bytes + sum(map(len, pieces))
            if not any((stored.named.name, stored.size_bytes) == (name, size_bytes) for stored in target.list()):
                raise TargetFailed(
                    f"the download of backup {name} from {target.location} was incomplete",
                    hint="check the connection to the backup target",
                ) from error
            raise


class _ChunkReader:
    """A file-like reader over an iterator of byte chunks."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._buffer = bytearray()
        self.received_bytes = 0

    def read(self, size: int, /) -> bytes:
        while len(self._buffer) < size and (piece := next(self._pieces, b"")):
            self._buffer += piece
            self.received_bytes += len(piece)
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken


def format_marker_name(name: str) -> str:
    return f".{name}.verified"


def _select_backups(files: Iterable[tuple[str, int]]) -> list[StoredBackup]:
    """Filter a directory listing down to the backup files, sorted oldest first."""
    sizes = dict(files)
    backups = [
        StoredBackup(named, size_bytes, verified=format_marker_name(name) in sizes)
        for name, size_bytes in sizes.items()
        if (named := parse_name(name)) is not None
    ]
    return sorted(backups, key=lambda backup: (backup.named.created_at_ms, backup.named.name))


def open_target(setting: str, data_dir: Path) -> BackupTarget:
    """Open the directory or S3 bucket that is configured as the backup target. Raises TargetFailed if a required
    library is missing.
    """
    if setting.startswith("s3://"):
        bucket, _, prefix = setting.removeprefix("s3://").partition("/")
        return BucketTarget(bucket, prefix.strip("/"))
    if setting:
        return DirectoryTarget(Path(setting), shared=True)
    return DirectoryTarget(data_dir / "backups", shared=False)


class DirectoryTarget:
    """A backup target that stores files with mode 0600 in one directory."""

    def __init__(self, directory: Path, *, shared: bool) -> None:
        self._directory = directory
        self.shared = shared
        self.location = str(directory)

    def list(self) -> list[StoredBackup]:
        with self._translate_errors():
            if not self._directory.exists():
                return []
            return _select_backups(
                (entry.name, entry.stat().st_size) for entry in os.scandir(self._directory) if entry.is_file()
            )

    def put(self, path: Path) -> None:
        with self._translate_errors():
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            final = self._directory / path.name
            try:
                path.replace(final)
            except OSError:  # The target is on another file system.
                self._copy(path, final)
            sync_directory(self._directory)

    def _copy(self, path: Path, final: Path) -> None:
        temporary = final.with_name(f".{final.name}.{os.getpid()}.tmp")
        try:
            handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
            with path.open("rb") as source, os.fdopen(handle, "wb") as target:
                shutil.copyfileobj(source, target, _CHUNK_BYTES)
                target.flush()
                os.fsync(target.fileno())
            temporary.replace(final)
        finally:
            temporary.unlink(missing_ok=True)

    def read(self, name: str) -> Iterator[bytes]:
        with self._translate_errors(), self._backup_path(name).open("rb") as file:
            while piece := file.read(_CHUNK_BYTES):
                yield piece

    def delete(self, name: str) -> None:
        with self._translate_errors():
            path = self._backup_path(name)
            path.with_name(format_marker_name(name)).unlink(missing_ok=True)
            path.unlink(missing_ok=True)

    def mark(self, name: str, *, verified: bool) -> None:
        with self._translate_errors():
            path = self._backup_path(name).with_name(format_marker_name(name))
            if verified:
                write_durably(path, b"")
            else:
                remove_durably(path)

    def _backup_path(self, name: str) -> Path:
        # Names are untrusted. Accept only valid backup names, so that a name cannot escape the directory.
        path = self._directory / name
        if parse_name(name) is None or not path.is_file():
            raise NotFound(
                f"backup {name} does not exist in the backup target {self.location}",
                hint="run `cloudless cluster snapshot list` to list the backups",
            )
        return path

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise TargetFailed(
                f"the backup directory {self.location} cannot be used: {error.strerror or error}",
                hint="make sure that the directory is writable and has free space, or choose another with "
                "`cloudless cluster snapshot schedule --target`",
            ) from error


def _checksum_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return boto3 settings that disable optional S3 checksums. Environment variables take precedence over these
    settings.

    By default, boto3 sends checksums as a trailer after the content. Servers that do not support trailers store them as
    part of the object.
    """
    settings = ("request_checksum_calculation", "response_checksum_validation")
    return {name: "when_required" for name in settings if f"AWS_{name.upper()}" not in environ}


class BucketTarget:
    """A backup target that stores objects in an S3 bucket. boto3 is imported on first use."""

    shared = True

    def __init__(self, bucket: str, prefix: str, client: Any = None) -> None:
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self.location = f"s3://{bucket}/{prefix}".rstrip("/")
        self._s3_client = client

    def list(self) -> list[StoredBackup]:
        sizes: dict[str, int] = {}
        with self._translate_errors():
            pages = self._client().get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=self._prefix)
            for page in pages:
                for entry in page.get("Contents", ()):
                    sizes[entry["Key"].removeprefix(self._prefix)] = int(entry["Size"])
        return _select_backups(sizes.items())

    def put(self, path: Path) -> None:
        with self._translate_errors():
            # S3 uploads are atomic: the object appears only when the upload is complete.
            self._client().upload_file(str(path), self._bucket, self._prefix + path.name)

    def read(self, name: str) -> Iterator[bytes]:
        if parse_name(name) is None:
            raise NotFound(
                f"{name} is not a valid backup name", hint="run `cloudless cluster snapshot list` to list the backups"
            )
        with self._translate_errors():
            body = self._client().get_object(Bucket=self._bucket, Key=self._prefix + name)["Body"]
            with contextlib.closing(body):
                while piece := body.read(_CHUNK_BYTES):
                    yield piece

    def delete(self, name: str) -> None:
        with self._translate_errors():
            for key in (format_marker_name(name), name):
                self._client().delete_object(Bucket=self._bucket, Key=self._prefix + key)

    def mark(self, name: str, *, verified: bool) -> None:
        with self._translate_errors():
            location = {"Bucket": self._bucket, "Key": self._prefix + format_marker_name(name)}
            if verified:
                self._client().put_object(**location, Body=b"")
            else:
                self._client().delete_object(**location)

    def _client(self) -> Any:
        if self._s3_client is None:
            try:
                import boto3
                from botocore.config import Config
            except ImportError as error:
                raise TargetFailed(
                    f"the backup target {self.location} requires the boto3 library, which is not installed",
                    hint="install boto3 in the same Python environment as cloudless with "
                    f"`{_install_command('boto3')}`",
                ) from error
            limits = Config(connect_timeout=5, read_timeout=60, retries={"max_attempts": 3, "mode": "standard"})
            self._s3_client = boto3.client("s3", config=limits.merge(Config(**_checksum_settings(os.environ))))
        return self._s3_client

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except (TargetFailed, NotFound, GeneratorExit):
            raise
        except Exception as error:  # botocore creates its error classes at run time, so catch all exceptions.
            code = getattr(error, "response", {}).get("Error", {}).get("Code", "")
            if code in ("NoSuchKey", "404"):
                raise NotFound(f"the backup does not exist in the backup target {self.location}") from error
            raise TargetFailed(
                f"{self.location} cannot be used: {error}",
                hint="check that the bucket exists, and that AWS_ENDPOINT_URL_S3, AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY are set correctly on the coordinators",
            ) from error


def _install_command(package: str) -> str:
    """Return the shell command that installs `package` into the current Python environment. Installations by uv do not
    have pip.
    """
    python = shlex.quote(sys.executable)
    return f"{python} -m pip install {package}" if find_spec("pip") else f"uv pip install --python {python} {package}"
