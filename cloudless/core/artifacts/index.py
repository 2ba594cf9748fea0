"""What an artifact consists of: a tree of files, whose contents are known by their SHA-256."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum


class EntryKind(Enum):
    DIRECTORY = "directory"
    FILE = "file"
    LINK = "link"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """`path` is relative, and "." the top. A file has `sha256` (hex) and `size_bytes`, a symbolic link a `target`.

    There are no times: a fresh checkout of the same files is the same artifact.
    """

    path: str
    kind: EntryKind
    mode: int = 0o644
    user: int = 0
    group: int = 0
    sha256: str = ""
    size_bytes: int = 0
    target: str = ""


Index = tuple[Entry, ...]
"""Each directory comes before what is in it, and nothing is below a link or a file."""
