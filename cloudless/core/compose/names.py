"""Convert Compose names to cluster object names, which cannot contain uppercase letters or underscores."""

from __future__ import annotations

import hashlib
import re

from cloudless.core.compose_labels import NAME_ANNOTATION as NAME_ANNOTATION
from cloudless.core.compose_labels import SERVICE_ANNOTATION as SERVICE_ANNOTATION
from cloudless.core.compose_labels import STOPPED_ANNOTATION as STOPPED_ANNOTATION

NAME_LENGTH_MAX = 63
PART_LENGTH_MAX = 32

UNVERIFIED_CLAIMS_ANNOTATION = "cloudless.io/compose-unverified-claims"
"""The annotation that lists the claim names that `compose convert` chose without access to a cluster."""


def to_object_name(name: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Convert a Compose name to a valid namespace, workload, network or claim name.

    For example, `db_data` becomes `db-data`.
    """
    sanitized = _sanitize(name)
    return sanitized if 0 < len(sanitized) <= length_max else _with_digest(sanitized, name, length_max)


def to_hashed_name(path: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Derive a unique object name from a file path. The name is the sanitized path followed by a hash."""
    return _with_digest(_sanitize(path), path, length_max)


def _sanitize(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def _with_digest(sanitized: str, text: str, length_max: int) -> str:
    digest = hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:6]
    return f"{sanitized[-(length_max - len(digest) - 1) :].strip('-') or 'dir'}-{digest}"
