"""Stage the files that restic uploads or downloads in a directory on the coordinator's disk."""

from __future__ import annotations

import asyncio
import hashlib
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

from cloudless.core.artifacts.index_encoding import (
    CHUNK_BYTES,
    Blob,
    check_index_limits,
    decode_index,
    digest_of,
    list_blobs,
    rechunk,
)
from cloudless.core.backups.recovery.target_layout import INDEX_FILE
from cloudless.errors import BackupError, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb

ReadArtifact = Callable[[str, pb.SendArtifactRequest], AsyncGenerator[bytes, None]]
"""Downloads the index or the blobs of an artifact from the given node."""
_PARTIAL_FILE = "partial"


@asynccontextmanager
async def staging_directory(path: Path) -> AsyncIterator[Path]:
    """Yield an empty, private directory that is deleted afterwards. An OSError is raised as a BackupError."""
    try:
        await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        path.mkdir(mode=0o700)
        yield path
    except OSError as error:
        raise BackupError(
            f"cannot use the staging directory {path}: {error.strerror or error}", hint="check the coordinator's disk"
        ) from error
    finally:
        await asyncio.shield(asyncio.to_thread(shutil.rmtree, path, ignore_errors=True))


async def stage_artifact(read: ReadArtifact, node_id: str, ref: pb.ArtifactRef, directory: Path) -> int:
    """Copy an artifact from a node into `directory` and verify all hashes. Return the number of files.

    If `directory` contains another artifact, the shared files are kept and the others are deleted.
    """
    index = bytearray()
    async with aclosing(read(node_id, pb.SendArtifactRequest(artifact=ref))) as chunks:
        async for chunk in chunks:
            index += chunk
            check_index_limits(0, len(index))
    if digest_of(bytes(index)) != ref.digest:
        raise Unavailable(f"node {node_id} sent a damaged file index")
    await asyncio.to_thread((directory / INDEX_FILE).write_bytes, index)
    blobs = await asyncio.to_thread(read_blob_list, directory)
    kept = await asyncio.to_thread(keep_only, directory, {INDEX_FILE, *(blob.sha256 for blob in blobs)})
    missing = {position: blob for position, blob in enumerate(blobs) if blob.sha256 not in kept}
    request = pb.SendArtifactRequest(artifact=ref, blobs=pb.BlobList(positions=missing))
    async with aclosing(read(node_id, request)) as chunks:
        buffer = bytearray()
        for blob in missing.values():
            if await _write_blob(directory / _PARTIAL_FILE, blob.size_bytes, buffer, chunks) != blob.sha256:
                raise Unavailable(f"node {node_id} sent an incomplete or damaged file")
            (directory / _PARTIAL_FILE).rename(directory / blob.sha256)
    return len(blobs) + 1


def keep_only(directory: Path, names: Collection[str]) -> set[str]:
    """Delete all other files, and return the names that remain. A missing directory counts as empty."""
    existing = {path.name for path in directory.glob("*")}
    for name in existing.difference(names):
        (directory / name).unlink()
    return existing.intersection(names)


async def _write_blob(path: Path, remaining_bytes: int, buffer: bytearray, chunks: AsyncIterator[bytes]) -> str:
    """Write the next bytes of a stream to a file and return their hash. `buffer` keeps the rest of the last chunk."""
    digest = hashlib.sha256()
    with path.open("wb") as file:
        while remaining_bytes:
            if not buffer:
                buffer += await anext(chunks, b"")
            if not (piece := buffer[:remaining_bytes]):
                break
            del buffer[: len(piece)]
            remaining_bytes -= len(piece)
            digest.update(piece)
            await asyncio.to_thread(file.write, piece)
    return digest.hexdigest()


def read_blob_list(directory: Path) -> tuple[Blob, ...]:
    return list_blobs(decode_index((directory / INDEX_FILE).read_bytes()))


async def stream_files(paths: Iterable[Path]) -> AsyncIterator[bytes]:
    """Yield the concatenated contents of the files in chunks."""
    chunks = rechunk(_read_files(paths))
    while chunk := await asyncio.to_thread(next, chunks, b""):
        yield chunk


def _read_files(paths: Iterable[Path]) -> Iterator[bytes]:
    for path in paths:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk
