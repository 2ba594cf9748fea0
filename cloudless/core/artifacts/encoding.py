"""An index as bytes, and what an index may hold.

One entry is one line of JSON, and an index has one spelling only, so that equal trees have equal digests. Whoever
pushes writes the index, so nothing in it is believed: what `decode_index` returns can be written below a directory
without leaving it, and gives no file rights beyond those of who runs it.
"""

from __future__ import annotations

import hashlib
import json
import re
from typing import NamedTuple

from cloudless.core.artifacts.index import Entry, EntryKind, Index
from cloudless.errors import InvalidSpec, Problem, TooLarge

ENTRIES_MAX = 200_000
INDEX_BYTES_MAX = 48 << 20
SIZE_BYTES_MAX = 256 << 30
"""Of all files together, each counted as often as it occurs."""
PATH_BYTES_MAX = 2_048
NAME_BYTES_MAX = 255
DEPTH_MAX = 100
LINE_BYTES_MAX = 32 << 10
MODE_BITS = 0o1777
"""Without setuid and setgid."""
OWNER_MAX = 2**32 - 2
CHUNK_BYTES = 1 << 20
"""Of one message on the way."""
DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}")

_HEAD = b"cloudless index 1\n"
_TYPES = [str, str, int, int, int, str, int, str]
_to_json = json.JSONEncoder(separators=(",", ":")).encode


class Blob(NamedTuple):
    """The content of one or more files."""

    sha256: str
    size_bytes: int


def encode_index(index: Index) -> bytes:
    """Return the bytes that are sent and stored."""
    return _HEAD + b"".join(map(_encode_entry, index))


def digest_of(encoded: bytes) -> str:
    return hashlib.sha256(encoded).hexdigest()


def decode_index(encoded: bytes) -> Index:
    """Return the index that `encode_index` has written. Raises InvalidSpec, TooLarge."""
    require_few(encoded.count(b"\n") - 1, len(encoded))
    if not encoded.startswith(_HEAD) or not encoded.endswith(b"\n"):
        raise InvalidSpec([Problem("index", "is not of a format that this version knows")])
    index = tuple(map(_decode_entry, encoded[len(_HEAD) :].split(b"\n")[:-1]))
    check_index(index)
    return index


def require_few(entries: int, index_bytes: int = 0) -> None:
    """Raise TooLarge for an index beyond the limits."""
    if entries > ENTRIES_MAX or index_bytes > INDEX_BYTES_MAX:
        raise TooLarge(
            f"there are too many files: the limit is {ENTRIES_MAX}, and {INDEX_BYTES_MAX >> 20} MiB for their list",
            hint="push less, or build an image of them",
        )


def check_index(index: Index) -> None:
    """Raise InvalidSpec for the first entry that is wrong, TooLarge if all are too much."""
    if not index or (index[0].path, index[0].kind) != (".", EntryKind.DIRECTORY):
        raise InvalidSpec([Problem("index", "must begin with the directory '.'")])
    kinds: dict[str, EntryKind] = {}
    sizes: dict[str, int] = {}
    for entry in index:
        fault = (_find_path_fault(entry.path, kinds) if kinds else "") or _find_entry_fault(entry)
        if not fault and sizes.setdefault(entry.sha256, entry.size_bytes) != entry.size_bytes:
            fault = "has the content of another file, but not its size"
        if fault:
            raise InvalidSpec([Problem(f"file {entry.path[:200]!a}", fault)])
        kinds[entry.path] = entry.kind
    if measure_index(index) > SIZE_BYTES_MAX:
        raise TooLarge(f"the files are larger than {SIZE_BYTES_MAX >> 30} GiB together", hint="use a volume for data")


def list_blobs(index: Index) -> tuple[Blob, ...]:
    """Return the distinct contents in the order of the index: sender and receiver name them by these positions."""
    return tuple(dict.fromkeys(Blob(one.sha256, one.size_bytes) for one in index if one.kind is EntryKind.FILE))


def measure_index(index: Index) -> int:
    """Return the bytes of all files."""
    return sum(entry.size_bytes for entry in index)


def _encode_entry(one: Entry) -> bytes:
    line = [one.path, one.kind.value, one.mode, one.user, one.group, one.sha256, one.size_bytes, one.target]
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
    raise InvalidSpec([Problem("index", f"has a line that is no entry: {line[:80]!r}")])


def _find_path_fault(path: str, kinds: dict[str, EntryKind]) -> str:
    names = _to_bytes(path).split(b"/")
    if any(name in (b"", b".", b"..") for name in names):
        return "must be a relative path without '.' and '..'"
    if len(names) > DEPTH_MAX or max(map(len, names)) > NAME_BYTES_MAX or len(b"/".join(names)) > PATH_BYTES_MAX:
        return f"is too long: at most {PATH_BYTES_MAX} bytes, {NAME_BYTES_MAX} a name, {DEPTH_MAX} directories deep"
    if path in kinds:
        return "is there twice"
    if kinds.get(path.rpartition("/")[0] or ".") is not EntryKind.DIRECTORY:
        return "must come after the directory that it is in; nothing is below a link or a file"
    return ""


def _find_entry_fault(entry: Entry) -> str:
    if entry.mode & ~MODE_BITS:
        return "must have a mode without setuid and setgid"
    if not (0 <= entry.user <= OWNER_MAX and 0 <= entry.group <= OWNER_MAX):
        return f"must have a user and a group from 0 to {OWNER_MAX}"
    if entry.kind is EntryKind.FILE:
        whole = DIGEST_PATTERN.fullmatch(entry.sha256) and entry.size_bytes >= 0 and not entry.target
        return "" if whole else "must have a SHA-256 and a size, and no target"
    if entry.sha256 or entry.size_bytes:
        return "is no file, and must have no content"
    if entry.kind is EntryKind.LINK:
        fits = 0 < len(_to_bytes(entry.target)) <= PATH_BYTES_MAX
        return "" if fits else f"must have a target of 1 to {PATH_BYTES_MAX} bytes"
    return "is no link, and must have no target" if entry.target else ""


def _to_bytes(text: str) -> bytes:
    """Return a name as the file system has it, b"" if it cannot be one.

    Two spellings of the same bytes would be two entries for one file, so only one counts.
    """
    try:
        raw = text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return b""
    return raw if b"\0" not in raw and raw.decode("utf-8", "surrogateescape") == text else b""
