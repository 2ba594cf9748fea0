"""Build and parse the file names of backups.

    cloudless-<first 8 characters of the cluster ID>-<UTC time>-r<revision>.backup

The names sort chronologically, and backups can be listed without opening the files.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime

SUFFIX = ".backup"
_TIME = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"cloudless-([A-Za-z0-9]{1,8})-(\d{8}T\d{6}Z)-r(\d{1,19})\.backup")


@dataclass(frozen=True, slots=True)
class BackupName:
    """The fields of a parsed backup file name."""

    name: str
    cluster: str
    created_at_ms: int
    revision: int


def short_cluster_id(cluster_id: str) -> str:
    """Return the short form of a cluster ID that is used in backup file names."""
    return re.sub(r"[^A-Za-z0-9]", "", cluster_id)[:8] or "unnamed"


def build_name(cluster_id: str, created_at_ms: int, revision: int) -> str:
    """Return the file name for a backup of the given cluster, time and revision."""
    timestamp = datetime.fromtimestamp(created_at_ms // 1000, UTC).strftime(_TIME)
    return f"cloudless-{short_cluster_id(cluster_id)}-{timestamp}-r{revision}{SUFFIX}"


def parse_name(name: str) -> BackupName | None:
    """Parse a backup file name, or return None if the name has a different format."""
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    try:
        timestamp = datetime.strptime(match[2], _TIME).replace(tzinfo=UTC)
    except ValueError:
        return None
    return BackupName(name, match[1], int(timestamp.timestamp()) * 1000, int(match[3]))
