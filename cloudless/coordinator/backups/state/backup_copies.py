"""Copy a backup of the cluster state from one coordinator's data directory to other coordinators.

The receiver downloads the file, so it needs no backup key. A copy counts only if it has the checksum of the original.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.core.backups.state import parse_name
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.state import View
from cloudless.errors import CloudlessError, CorruptBackup, FieldViolation, InvalidSpec, Unavailable
from cloudless.offline.backup_verification import require_free_space
from cloudless.rpc.v1 import backup_pb2 as pb
from cloudless.rpc.v1.backup_pb2_grpc import BackupServiceStub

COPIES_MAX = 2
COPY_TIMEOUT_S = 120.0


async def distribute_backup(view: View, dialer: Dialer, own_id: str, path: Path) -> tuple[tuple[str, ...], str]:
    """Return the coordinators that have stored a copy of the file, and the errors of the other coordinators."""
    sha256, size_bytes = await asyncio.to_thread(_hash_file, path)
    request = pb.CopyBackupRequest(coordinator_id=own_id, name=path.name, sha256=sha256, size_bytes=size_bytes)
    holders: list[str] = []
    errors = []
    for peer_id in sorted(view.coordinators.keys() - {own_id}):
        try:
            async with _connect(view, dialer, peer_id) as stub:
                await stub.CopyBackup(request, timeout=COPY_TIMEOUT_S)
            holders.append(peer_id)
        except CloudlessError as error:
            logger.warning("cannot copy backup {} to coordinator {}: {}", path.name, peer_id, error.message)
            errors.append(f"coordinator {peer_id}: {error.message}")
        if len(holders) == COPIES_MAX:
            break
    return tuple(holders), "; ".join(errors)


async def download_backup(view: View, dialer: Dialer, request: pb.CopyBackupRequest, directory: Path) -> Path:
    """Download a backup into `directory`, sync it to disk and verify it. Raises CloudlessError or OSError."""
    if parse_name(request.name) is None:
        raise InvalidSpec([FieldViolation("name", "must be the name of a backup")])
    require_free_space(directory, request.size_bytes)
    path = directory / request.name
    path.touch(mode=0o600)
    async with _connect(view, dialer, request.coordinator_id) as stub:
        with path.open("wb") as file:
            async for response in stub.FetchBackup(pb.FetchBackupRequest(name=request.name), timeout=COPY_TIMEOUT_S):
                await asyncio.to_thread(file.write, response.content)
            await asyncio.to_thread(file.flush)
            await asyncio.to_thread(os.fsync, file.fileno())
    if await asyncio.to_thread(_hash_file, path) != (request.sha256, request.size_bytes):
        raise CorruptBackup(f"the copy of backup {request.name} differs from the original", hint="check the disks")
    return path


@asynccontextmanager
async def _connect(view: View, dialer: Dialer, coordinator_id: str) -> AsyncIterator[Any]:
    record = view.coordinators.get(coordinator_id)
    if record is None:
        raise Unavailable(f"coordinator {coordinator_id} is not running")
    try:
        async with dialer.open(record.api_address, server_name(IdentityKind.COORDINATOR, coordinator_id)) as channel:
            yield BackupServiceStub(channel)  # type: ignore[no-untyped-call]
    except grpc.aio.AioRpcError as error:
        raise from_rpc_error(error) from error


def _hash_file(path: Path) -> tuple[str, int]:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest(), file.tell()
