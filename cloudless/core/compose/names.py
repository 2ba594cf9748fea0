"""What the parts of a project are called in the cluster, where names have neither capitals nor `_`."""

from __future__ import annotations

import hashlib
import re

NAME_LENGTH_MAX = 63
PART_LENGTH_MAX = 32

SERVICE_ANNOTATION = "cloudless.io/compose-service"
"""The service's name as its file has it."""
UNVERIFIED_CLAIMS_ANNOTATION = "cloudless.io/compose-unverified-claims"
"""Lists the claims that `compose convert` has named without access to a cluster."""


def name_object(name: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Return the name of a namespace, workload, network or claim: `db_data` is `db-data`."""
    plain = _make_plain(name)
    return plain if 0 < len(plain) <= length_max else _with_digest(plain, name, length_max)


def name_path(path: str, length_max: int = NAME_LENGTH_MAX) -> str:
    """Return a name for a path that no other path has: its words and a digest."""
    return _with_digest(_make_plain(path), path, length_max)


def _make_plain(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def _with_digest(plain: str, text: str, length_max: int) -> str:
    digest = hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:6]
    return f"{plain[-(length_max - len(digest) - 1) :].strip('-') or 'dir'}-{digest}"
