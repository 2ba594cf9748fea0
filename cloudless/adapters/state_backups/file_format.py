"""Read and write backup files.

A backup file has a plaintext header, followed by the parts. The parts are compressed, and encrypted if there is a key.

    magic      8 bytes "CLBACKUP"
    length     4 bytes, big endian
    header     JSON with the manifest and the encryption parameters
    checksum   SHA-256 of all preceding bytes
    chunks     each has a 4-byte length, whose top bit marks the last chunk, followed by that many bytes;
               together they form one zlib stream of all parts in manifest order

Files are written and read in one pass with bounded memory. The reader verifies the header by its checksum, each chunk
by its authentication tag, each part by its size and SHA-256, and the end by the last-chunk flag and the end of the
file. Callers must read to the end before they use any of the data.
"""

from __future__ import annotations

import hashlib
import json
import os
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.adapters.state_backups.encryption import (
    EncryptionParams,
    build_decryptor,
    build_encryptor,
    derive_backup_key,
    generate_encryption,
    parse_encryption,
)
from cloudless.core.backups.state import Manifest, Part, parse_manifest
from cloudless.errors import CorruptBackup

MAGIC = b"CLBACKUP"
CHUNK_BYTES = 256 * 1024
HEADER_BYTES_MAX = 1 << 20
_LAST = 1 << 31
# The authentication tag adds 16 bytes, and the compressor may return slightly more than the requested size.
_CHUNK_BYTES_MAX = CHUNK_BYTES + 1024
_COMPRESSION_LEVEL = 3
_CORRUPT_HINT = "use a different backup, or run `cloudless cluster snapshot verify` to check whether a backup is intact"


@dataclass(frozen=True, slots=True)
class Header:
    """The header of a backup file, which can be read without the key."""

    manifest: Manifest
    sealing: EncryptionParams
    sha256: bytes


class Readable(Protocol):
    """A source of backup bytes, such as a file or a download from a backup target."""

    def read(self, size: int, /) -> bytes: ...


def write_backup(path: Path, manifest: Manifest, content: Iterable[bytes], secret: bytes | None) -> int:
    """Write a backup file atomically and durably with mode 0600, and return its size in bytes.

    `content` yields the bytes of all parts in manifest order, in chunks of any size. Raises CorruptBackup if the
    content does not match the manifest, and OSError if writing fails.
    """
    with atomic_writer(path) as file:
        _write(file, manifest, content, secret)
        return file.tell()


def read_header(file: Readable) -> Header:
    """Read and verify the header at the start of a backup file.

    Raises CorruptBackup, or InvalidSpec if the file has a newer format.
    """
    start = file.read(len(MAGIC) + 4)
    if start[: len(MAGIC)] != MAGIC:
        raise CorruptBackup(
            "the file is not a cloudless backup",
            hint="use a file that was created by `cloudless cluster snapshot save`",
        )
    length = int.from_bytes(start[len(MAGIC) :], "big")
    if len(start) < len(MAGIC) + 4 or length > HEADER_BYTES_MAX:
        raise CorruptBackup("the backup's header is truncated or damaged", hint=_CORRUPT_HINT)
    raw, checksum = file.read(length), file.read(32)
    sha256 = hashlib.sha256(start + raw).digest()
    if len(raw) < length or checksum != sha256:
        raise CorruptBackup("the backup's header is truncated or damaged", hint=_CORRUPT_HINT)
    try:
        document = json.loads(raw)
        return Header(parse_manifest(document["manifest"]), parse_encryption(document["sealing"]), sha256)
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptBackup(f"the backup's header cannot be parsed: {error!r}", hint=_CORRUPT_HINT) from error


def read_parts(file: Readable, header: Header, secret: bytes | None) -> Iterator[tuple[Part, bytes]]:
    """Decrypt a backup and yield its content in chunks. Each item is a (part, chunk) pair.

    `file` must be positioned after the header. WrongKey is raised before the first chunk. CorruptBackup may be raised
    as late as the end of the file, so read to the end before using any data.
    """
    key = derive_backup_key(header.sealing, secret)
    yield from _split_parts(_inflate(_read_chunks(file, header, key), header.manifest), header.manifest)
    if file.read(1):
        raise CorruptBackup("the file has unexpected data after the end of the backup", hint=_CORRUPT_HINT)


def is_complete(path: Path) -> bool:
    """Return whether a backup file was written completely. Only the chunk lengths are checked.

    This check does not need the key. Raises CorruptBackup for a damaged header, or OSError.
    """
    size_bytes = path.stat().st_size
    with path.open("rb") as file:
        read_header(file)
        while len(head := file.read(4)) == 4:
            number = int.from_bytes(head, "big")
            end = file.seek(number & (_LAST - 1), os.SEEK_CUR)
            if number & _LAST or end > size_bytes:
                return end == size_bytes
    return False


def extract(path: Path, secret: bytes | None, directory: Path) -> tuple[Manifest, dict[str, Path]]:
    """Extract the contents of a backup into `directory`. Return the backup manifest and a map from part name to file
    path.

    The files have mode 0600. If reading fails, the files are deleted and the error is re-raised.
    """
    paths: dict[str, Path] = {}
    try:
        with path.open("rb") as file:
            header = read_header(file)
            for part in header.manifest.parts:
                paths[part.name] = directory / f"part-{len(paths)}"
                paths[part.name].touch(mode=0o600)
            for part, piece in read_parts(file, header, secret):
                with paths[part.name].open("ab") as target:
                    target.write(piece)
        return header.manifest, paths
    except BaseException:
        for target_path in paths.values():
            target_path.unlink(missing_ok=True)
        raise


def check_file(path: Path, secret: bytes | None) -> Header:
    """Verify the integrity of the backup file at `path` and return its header.

    Raises CorruptBackup, WrongKey, InvalidSpec or OSError.
    """
    with path.open("rb") as file:
        return check(file, secret)


def check(file: Readable, secret: bytes | None) -> Header:
    """Verify the integrity of a backup stream and return its header. Raises CorruptBackup, WrongKey or InvalidSpec."""
    header = read_header(file)
    for _ in read_parts(file, header, secret):
        pass
    return header


# --- writing ------------------------------------------------------------------------------------


def _write(file: BinaryIO, manifest: Manifest, content: Iterable[bytes], secret: bytes | None) -> None:
    sealing, key = generate_encryption(secret)
    raw = json.dumps({"manifest": manifest.to_document(), "sealing": sealing.to_document()}, sort_keys=True).encode()
    start = MAGIC + len(raw).to_bytes(4, "big") + raw
    sha256 = hashlib.sha256(start).digest()
    file.write(start + sha256)
    encrypt = build_encryptor(sealing, key, sha256)
    verified = (piece for _, piece in _split_parts(content, manifest))
    pending = b""
    for chunk in _rechunk(_deflate(verified)):
        if pending:
            _write_chunk(file, encrypt(pending, last=False), last=False)
        pending = chunk
    _write_chunk(file, encrypt(pending, last=True), last=True)


def _write_chunk(file: BinaryIO, chunk: bytes, *, last: bool) -> None:
    file.write((len(chunk) | (_LAST if last else 0)).to_bytes(4, "big"))
    file.write(chunk)


def _deflate(pieces: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(_COMPRESSION_LEVEL)
    for piece in pieces:
        yield compressor.compress(piece)
    yield compressor.flush()


def _rechunk(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Split a byte stream into fixed-size chunks of `CHUNK_BYTES` bytes. The last chunk may be shorter."""
    buffer = bytearray()
    for piece in pieces:
        buffer += piece
        while len(buffer) >= CHUNK_BYTES:
            yield bytes(buffer[:CHUNK_BYTES])
            del buffer[:CHUNK_BYTES]
    if buffer:
        yield bytes(buffer)


# --- reading ------------------------------------------------------------------------------------


def _read_chunks(file: Readable, header: Header, key: bytes) -> Iterator[bytes]:
    decrypt = build_decryptor(header.sealing, key, header.sha256)
    last = False
    while not last:
        head = file.read(4)
        number = int.from_bytes(head, "big")
        last, length = bool(number & _LAST), number & (_LAST - 1)
        if len(head) < 4 or length > _CHUNK_BYTES_MAX:
            raise CorruptBackup("the backup is truncated or damaged", hint=_CORRUPT_HINT)
        chunk = file.read(length)
        if len(chunk) < length:
            raise CorruptBackup("the backup is truncated", hint=_CORRUPT_HINT)
        yield decrypt(chunk, last=last)


def _inflate(chunks: Iterable[bytes], manifest: Manifest) -> Iterator[bytes]:
    """Decompress the chunks of a backup. Fail as soon as the output exceeds the size in the backup manifest."""
    decompressor = zlib.decompressobj()
    remaining = sum(part.size_bytes for part in manifest.parts)
    try:
        for chunk in chunks:
            pending = chunk
            while pending:
                piece = decompressor.decompress(pending, CHUNK_BYTES)
                pending = decompressor.unconsumed_tail
                remaining -= len(piece)
                if remaining < 0 or decompressor.unused_data:
                    raise CorruptBackup("the backup contains more data than its manifest specifies", hint=_CORRUPT_HINT)
                yield piece
        rest = decompressor.flush()
    except zlib.error as error:
        raise CorruptBackup(f"the backup is damaged: {error}", hint=_CORRUPT_HINT) from error
    if not decompressor.eof or len(rest) > remaining:
        raise CorruptBackup("the backup is truncated or damaged", hint=_CORRUPT_HINT)
    yield rest


def _split_parts(pieces: Iterable[bytes], manifest: Manifest) -> Iterator[tuple[Part, bytes]]:
    """Split the content of a backup into the parts that its manifest lists. Verify the size and hash of each part.
    Raises CorruptBackup.
    """
    stream = iter(pieces)
    pending = b""
    for part in manifest.parts:
        digest, remaining = hashlib.sha256(), part.size_bytes
        while remaining:
            if not pending:
                pending = _next_nonempty(stream)
                if not pending:
                    raise CorruptBackup(f"part {part.name} of the backup is truncated", hint=_CORRUPT_HINT)
            piece, pending = pending[:remaining], pending[remaining:]
            remaining -= len(piece)
            digest.update(piece)
            yield part, piece
        if digest.hexdigest() != part.sha256:
            raise CorruptBackup(
                f"part {part.name} of the backup is damaged: its hash does not match the manifest", hint=_CORRUPT_HINT
            )
    if pending or _next_nonempty(stream):
        raise CorruptBackup("the backup contains more data than its manifest specifies", hint=_CORRUPT_HINT)


def _next_nonempty(stream: Iterator[bytes]) -> bytes:
    """Return the next non-empty chunk, or b"" at the end of the stream."""
    return next((piece for piece in stream if piece), b"")
