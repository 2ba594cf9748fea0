"""Data types for an artifact's file index. The index lists the artifact's files with their SHA-256 hashes."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum


class EntryKind(Enum):
    DIRECTORY = "directory"
    FILE = "file"
    LINK = "link"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A file, directory or symlink in an artifact.

    `path` is relative, and "." is the root. A file has `sha256` (hexadecimal) and `size_bytes`, and a symlink has a
    `target`. Timestamps are omitted, so that a fresh checkout of the same files produces the same artifact.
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
"""The entries of an artifact. Each directory precedes its contents, and only directories have children."""


def strip_irrelevant_owners(index: Index) -> Index:
    """Reset the owner of each entry that every user can read and execute alike in a read-only mount."""
    return tuple(replace(entry, user=0, group=0) if entry.mode & 0o555 in (0o444, 0o555) else entry for entry in index)
