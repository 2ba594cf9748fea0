"""Create, download, list, prune and schedule backups of the cluster state.

A backup target can be a local directory on each coordinator. Operations that must therefore reach every coordinator
take `ConnectionSettings` instead of a client.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from cloudless.adapters.host.durable_files import sync_directory
from cloudless.adapters.state_backups.file_format import Header, check_file, read_header, write_backup
from cloudless.client.connection import ConnectionSettings
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.transport.rpc_catalog import (
    FETCH_BACKUP,
    GET_BACKUP_SCHEDULE,
    LIST_BACKUPS,
    PRUNE_BACKUPS,
    SAVE_BACKUP,
    SET_BACKUP_SCHEDULE,
    STORE_BACKUP,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.state import Manifest, parse_manifest
from cloudless.errors import AlreadyExists, BackupError, CloudlessError, CorruptBackup, NotFound
from cloudless.rpc.v1 import backup_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

T = TypeVar("T", pb.ListBackupsResponse, pb.PruneBackupsResponse)

_STORE_TIMEOUT_S = 900.0
_FETCH_TIMEOUT_S = 900.0


def save_backup(client: Client, file: Path, secret: bytes | None, *, prove: bool) -> tuple[int, Manifest]:
    """Download a new backup from a coordinator to `file`. Return the size and manifest of the backup.

    The data is verified against the manifest's hashes while it is written, and the finished file is verified again.
    """
    request = pb.SaveBackupRequest(skip_proof=not prove)
    responses = client.stream(SAVE_BACKUP, request, timeout_s=None)
    first = next(responses, None)
    if first is None:
        raise BackupError("the coordinator did not send a backup")
    manifest = parse_manifest(json.loads(first.manifest))
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        size_bytes = write_backup(file, manifest, (response.content for response in responses), secret)
    except OSError as error:
        raise BackupError(f"cannot write {file}: {error.strerror}") from error
    check_file(file, secret)
    return size_bytes, manifest


def store_backup(client: Client) -> pb.StoreBackupResponse:
    """Create a backup in the target of the backup schedule, and prune old backups there."""
    return client.call(STORE_BACKUP, pb.StoreBackupRequest(), timeout_s=_STORE_TIMEOUT_S)


def require_replaceable(file: Path) -> None:
    """Check that a backup may overwrite `file`. Raise AlreadyExists unless the file is missing, empty or a backup."""
    if not file.exists() or not file.stat().st_size:
        return
    try:
        read_backup_header(file)
    except CorruptBackup as error:
        hint = "choose another file name, or delete the file first"
        raise AlreadyExists(
            f"refusing to overwrite {file}: the file exists and is not a complete backup", hint=hint
        ) from error


def read_backup_header(file: Path) -> Header:
    """Return the header of a backup file. Raises CorruptBackup or NotFound."""
    try:
        with file.open("rb") as opened:
            return read_header(opened)
    except FileNotFoundError as error:
        raise NotFound(f"file {file} does not exist") from error
    except OSError as error:
        raise CorruptBackup(f"cannot read {file}: {error.strerror}") from error


def list_all_backups(settings: ConnectionSettings) -> tuple[list[pb.StoredBackup], dict[str, str]]:
    """List the backups of all coordinators, without duplicates.

    Also return an error message for each coordinator that failed.
    """
    responses, failures = _query_all_coordinators(
        settings, lambda client: client.call(LIST_BACKUPS, pb.ListBackupsRequest())
    )
    backups = {(backup.location, backup.name): backup for response in responses for backup in response.backups}
    return sorted(backups.values(), key=lambda backup: (backup.name, backup.location)), failures


def prune_all_backups(settings: ConnectionSettings, dry_run: bool) -> tuple[dict[str, list[str]], dict[str, str]]:
    """Prune backups on every coordinator.

    Return the deleted backups by location, and an error message for each coordinator that failed.
    """
    request = pb.PruneBackupsRequest(dry_run=dry_run)
    responses, failures = _query_all_coordinators(settings, lambda client: client.call(PRUNE_BACKUPS, request))
    deleted: dict[str, list[str]] = {}
    for response in responses:
        deleted.setdefault(response.location, []).extend(response.deleted)
    return deleted, failures


def fetch_from_any(settings: ConnectionSettings, name: str, file: Path) -> int:
    """Download a backup from the first coordinator that has it, and return its size.

    Raises NotFound or BackupError.
    """
    missing: CloudlessError | None = None
    credentials = settings.credentials()
    configured = settings.addresses()
    for address in (
        *configured,
        *(other for other in _find_coordinators(settings).values() if other and other not in configured),
    ):
        with Client((address,), settings.timeout_s, credentials) as client:
            try:
                return _write(
                    file, client.stream(FETCH_BACKUP, pb.FetchBackupRequest(name=name), timeout_s=_FETCH_TIMEOUT_S)
                )
            except NotFound as error:
                missing = error
            except CloudlessError as error:
                missing = missing or error
    raise missing or NotFound(f"backup {name} does not exist")


def _write(file: Path, responses: Iterator[pb.FetchBackupResponse]) -> int:
    temporary = file.with_name(f".{file.name}.{os.getpid()}.tmp")
    try:
        handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(handle, "wb") as target:
            for response in responses:
                target.write(response.content)
            target.flush()
            os.fsync(target.fileno())
            size_bytes = target.tell()
        read_backup_header(temporary)
        temporary.replace(file)
        sync_directory(file.parent)
        return size_bytes
    except OSError as error:
        raise BackupError(f"cannot write {file}: {error.strerror}") from error
    finally:
        temporary.unlink(missing_ok=True)


def get_schedule(client: Client, *, read: ReadOptions | None = None) -> pb.GetBackupScheduleResponse:
    """Return the backup schedule and the result of the last backup."""
    return client.call(GET_BACKUP_SCHEDULE, pb.GetBackupScheduleRequest(read=read))


def change_schedule(client: Client, changes: dict[str, Any]) -> None:
    """Update the given fields of the backup schedule. Do nothing if `changes` is empty."""
    if not changes:
        return
    schedule = get_schedule(client).settings
    for name, value in changes.items():
        setattr(schedule, name, value)
    client.call(SET_BACKUP_SCHEDULE, pb.SetBackupScheduleRequest(settings=schedule))


def _query_all_coordinators(
    settings: ConnectionSettings, send_request: Callable[[Client], T]
) -> tuple[list[T], dict[str, str]]:
    """Send a request to every coordinator in the cluster. This includes coordinators that the user did not specify.

    Return the responses, and an error message for each coordinator that did not respond.
    """
    credentials = settings.credentials()

    def answer_of(address: str) -> T | CloudlessError:
        with Client((address,), settings.timeout_s, credentials) as client:
            try:
                return send_request(client)
            except CloudlessError as error:
                return error

    def ask_all(addresses: Iterable[str]) -> dict[str, T | CloudlessError]:
        with ThreadPoolExecutor(max_workers=8) as threads:
            return dict(zip(addresses, threads.map(answer_of, addresses), strict=True))

    results = ask_all(settings.addresses())
    responses = {a.header.coordinator_id: a for a in results.values() if not isinstance(a, CloudlessError)}
    failures = {address: error.message for address, error in results.items() if isinstance(error, CloudlessError)}
    if not responses:
        raise BackupError(f"no coordinator responded: {'; '.join(f'{a}: {reason}' for a, reason in failures.items())}")
    coordinators = _find_coordinators(settings)
    if not coordinators:
        return list(responses.values()), failures
    others = {address: name for name, address in coordinators.items() if name not in responses and address}
    for address, response in ask_all(others).items():
        if isinstance(response, CloudlessError):
            failures[address] = response.message
        else:
            responses[others[address]] = response
    missing = {
        name: failures.get(address, "the coordinator is not running")
        for name, address in coordinators.items()
        if name not in responses
    }
    return list(responses.values()), missing


def _find_coordinators(settings: ConnectionSettings) -> dict[str, str]:
    """Return the API address of each coordinator by name.

    The address is "" for a coordinator that is not running. The result is empty if the cluster cannot be queried.
    """
    try:
        with settings.client() as client:
            members = list_members(client).members
            running = get_status(client).coordinators
    except CloudlessError:
        return {}
    return {member.name: "" for member in members if member.name} | {
        coordinator.record.id: coordinator.record.api_address for coordinator in running
    }
