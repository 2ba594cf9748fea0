"""Derive valid object names from Compose names and file paths."""

from __future__ import annotations

import hashlib
import re

NAME_LENGTH_MAX = 63


def to_object_name(name: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Convert a Compose name to a valid namespace, workload, network or claim name.

    For example, `db_data` becomes `db-data`.
    """
    sanitized = _sanitize(name)
    return sanitized if 0 < len(sanitized) <= length_max else _with_digest(sanitized, name, length_max)


def to_hashed_name(path: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Derive a unique object name from a file path. The name is the sanitized path followed by a hash."""
    return _with_digest(_sanitize(path), path, length_max)


def compute_digest(text: str) -> str:
    """Return the hash at the end of a derived name."""
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:6]


def _sanitize(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def _with_digest(sanitized: str, text: str, length_max: int) -> str:
    digest = compute_digest(text)
    return f"{sanitized[-(length_max - len(digest) - 1) :].strip('-') or 'dir'}-{digest}"
