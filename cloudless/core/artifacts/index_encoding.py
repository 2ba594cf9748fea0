"""Encode, decode and validate the file index of an artifact.

Each entry is one line of JSON. The encoding is canonical, so that identical trees have identical digests. The index
comes from the client and is untrusted. An index that `decode_index` accepts cannot write outside the target directory,
and cannot give a file more permissions than the user who runs it.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.artifacts.file_index import Entry, EntryKind, Index
from cloudless.errors import FieldViolation, InvalidSpec, TooLarge

ENTRIES_MAX = 200_000
INDEX_BYTES_MAX = 48 << 20
SIZE_BYTES_MAX = 256 << 30
"""Maximum total size of all files. Duplicate files count each time they occur."""
PATH_BYTES_MAX = 2_048
NAME_BYTES_MAX = 255
DEPTH_MAX = 100
LINE_BYTES_MAX = 32 << 10
MODE_BITS = 0o1777
"""The permitted mode bits, which exclude setuid and setgid."""
OWNER_MAX = 2**32 - 2
CHUNK_BYTES = 1 << 20
"""The size of the data in one transfer message."""
DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}")

_HEADER = b"cloudless index 1\n"
_TYPES = [str, str, int, int, int, str, int, str]
_to_json = json.JSONEncoder(separators=(",", ":")).encode


class Blob(NamedTuple):
    """The hash and size of a file's content, which several files may share."""

    sha256: str
    size_bytes: int


def encode_index(index: Index) -> bytes:
    """Encode an index for transfer and storage."""
    return _HEADER + b"".join(map(_encode_entry, index))


def digest_of(encoded: bytes) -> str:
    return hashlib.sha256(encoded).hexdigest()


def decode_index(encoded: bytes) -> Index:
    """Decode and validate an index. Raises InvalidSpec or TooLarge."""
    check_index_limits(encoded.count(b"\n") - 1, len(encoded))
    if not encoded.startswith(_HEADER) or not encoded.endswith(b"\n"):
        raise InvalidSpec([FieldViolation("index", "the index format is not supported by this version of cloudless")])
    index = tuple(map(_decode_entry, encoded[len(_HEADER) :].split(b"\n")[:-1]))
    check_index(index)
    return index


def check_index_limits(entries: int, index_bytes: int = 0) -> None:
    """Raise TooLarge if an index has too many entries or too many bytes."""
    if entries > ENTRIES_MAX or index_bytes > INDEX_BYTES_MAX:
        raise TooLarge(
            f"there are too many files: the limit is {ENTRIES_MAX} files and {INDEX_BYTES_MAX >> 20} MiB for the "
            "file list",
            hint="push fewer files, or build them into an image",
        )


def check_index(index: Index) -> None:
    """Validate all entries of an index.

    Raises InvalidSpec for the first invalid entry, and TooLarge if the total size exceeds the limit.
    """
    if not index or (index[0].path, index[0].kind) != (".", EntryKind.DIRECTORY):
        raise InvalidSpec([FieldViolation("index", "the first entry of the file index must be the root directory '.'")])
    kinds: dict[str, EntryKind] = {}
    sizes: dict[str, int] = {}
    for entry in index:
        problem = (_find_path_problem(entry.path, kinds) if kinds else "") or _find_entry_problem(entry)
        if not problem and sizes.setdefault(entry.sha256, entry.size_bytes) != entry.size_bytes:
            problem = "the file has the same hash as another file but a different size"
        if problem:
            raise InvalidSpec([FieldViolation(f"file {entry.path[:200]!a}", problem)])
        kinds[entry.path] = entry.kind
    if measure_index(index) > SIZE_BYTES_MAX:
        raise TooLarge(
            f"the total size of the files exceeds {SIZE_BYTES_MAX >> 30} GiB",
            hint="store large data in a volume instead",
        )


def list_blobs(index: Index) -> tuple[Blob, ...]:
    """Return the unique file contents (blobs) of an artifact, in the order in which its index lists them. The sender
    and the receiver identify blobs by these positions.
    """
    return tuple(dict.fromkeys(Blob(entry.sha256, entry.size_bytes) for entry in index if entry.kind is EntryKind.FILE))


def measure_index(index: Index) -> int:
    """Return the total size, in bytes, of the files that an artifact's index lists."""
    return sum(entry.size_bytes for entry in index)


def _encode_entry(entry: Entry) -> bytes:
    line = [
        entry.path,
        entry.kind.value,
        entry.mode,
        entry.user,
        entry.group,
        entry.sha256,
        entry.size_bytes,
        entry.target,
    ]
    return _to_json(line).encode() + b"\n"


def _decode_entry(line: bytes) -> Entry:
    try:
        values = json.loads(line) if len(line) <= LINE_BYTES_MAX else None
        if isinstance(values, list) and list(map(type, values)) == _TYPES:
            path, kind, mode, user, group, sha256, size_bytes, target = values
            entry = Entry(
                path=path,
                kind=EntryKind(kind),
                mode=mode,
                user=user,
                group=group,
                sha256=sha256,
                size_bytes=size_bytes,
                target=target,
            )
            if _encode_entry(entry) == line + b"\n":
                return entry
    except (ValueError, RecursionError):
        pass
    raise InvalidSpec([FieldViolation("index", f"contains an invalid entry: {line[:80]!r}")])


def _find_path_problem(path: str, kinds: dict[str, EntryKind]) -> str:
    names = _to_bytes(path).split(b"/")
    if any(name in (b"", b".", b"..") for name in names):
        return "must be a relative path without '.' and '..'"
    if len(names) > DEPTH_MAX or max(map(len, names)) > NAME_BYTES_MAX or len(b"/".join(names)) > PATH_BYTES_MAX:
        return (
            f"is too long: the limits are {PATH_BYTES_MAX} bytes per path, {NAME_BYTES_MAX} bytes per name "
            f"and {DEPTH_MAX} directory levels"
        )
    if path in kinds:
        return "is listed twice"
    if kinds.get(path.rpartition("/")[0] or ".") is not EntryKind.DIRECTORY:
        return "must be listed after its parent directory, and its parent must not be a symlink or a file"
    return ""


def _find_entry_problem(entry: Entry) -> str:
    if entry.mode & ~MODE_BITS:
        return "must not have the setuid or setgid bit"
    if not (0 <= entry.user <= OWNER_MAX and 0 <= entry.group <= OWNER_MAX):
        return f"must have a user ID and a group ID from 0 to {OWNER_MAX}"
    if entry.kind is EntryKind.FILE:
        is_complete = DIGEST_PATTERN.fullmatch(entry.sha256) and entry.size_bytes >= 0 and not entry.target
        return "" if is_complete else "must have a SHA-256 hash and a size, and must not have a link target"
    if entry.sha256 or entry.size_bytes:
        return "must not have content, because it is not a regular file"
    if entry.kind is EntryKind.LINK:
        is_valid = 0 < len(_to_bytes(entry.target)) <= PATH_BYTES_MAX
        return "" if is_valid else f"must have a link target of 1 to {PATH_BYTES_MAX} bytes"
    return "must not have a link target, because it is not a symlink" if entry.target else ""


def _to_bytes(text: str) -> bytes:
    """Encode a file name as file system bytes, or return b"" if the name is invalid.

    Only the canonical string for a byte sequence is accepted, because otherwise one file could have two entries.
    """
    try:
        raw = text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return b""
    return raw if b"\0" not in raw and raw.decode("utf-8", "surrogateescape") == text else b""


def rechunk(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the input bytes in chunks of `CHUNK_BYTES`. The last chunk may be shorter, but is never empty."""
    buffer = bytearray()
    for piece in pieces:
        if not buffer and len(piece) == CHUNK_BYTES:
            yield piece
            continue
        buffer += piece
        while len(buffer) >= CHUNK_BYTES:
            yield bytes(buffer[:CHUNK_BYTES])
            del buffer[:CHUNK_BYTES]
    if buffer:
        yield bytes(buffer)
