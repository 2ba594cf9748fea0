"""The tags that describe a volume backup in its restic snapshot.

restic also saves a snapshot if it could not read some files. The tags record what the snapshot should contain, so an
incomplete snapshot can be recognized without the cluster state. The tags are stored in targets: never rename one.

The size of a streamed dump or a live copy is unknown when its tags are written. Such a snapshot has no `files` and
`bytes` tags.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.name_patterns import VOLUME_HOSTNAMES_MAX, is_hostname
from cloudless.errors import BackupVerificationFailed

DUMP_METHOD = "dump"
LIVE_METHOD = "live"
IN_PLACE_METHOD = "in-place"
UNSTAGED_METHODS = (LIVE_METHOD, IN_PLACE_METHOD)
DUMP_FILE = "dump"
_STREAMED = "streamed"
_HOSTNAME_TAG = re.compile(r"hostname:([a-z0-9.-]{1,63}/[0-9]{1,6})=(.+)")


@dataclass(frozen=True, slots=True, kw_only=True)
class ResticSnapshot:
    """A snapshot as restic reports it. The counts cover regular files, and include every hard link."""

    id: str
    time_ms: int
    tags: tuple[str, ...] = ()
    file_count: int = 0
    size_bytes: int = 0
    added_bytes: int = 0
    """The growth of the repository, after deduplication and compression."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotTags:
    """The description of a volume backup. Volumes that were captured together have the same `run_id`."""

    volume_name: str
    run_id: str
    method: str
    captured_at_ms: int
    file_count: int = 0
    size_bytes: int = 0
    disk_bytes: int = 0
    """The space that a restore needs. Holes and hard links make it smaller than `size_bytes`."""
    streamed: bool = False
    """The counts come from restic instead of the tags. A streamed dump is stored as `/dump` instead of `/volume/dump`,
    because restic 0.18.0 cannot store a stream in a directory.
    """
    hostnames: Mapping[str, str] = field(default_factory=dict)
    """The host names of the replicas that wrote the data, as in `VolumeRecord`."""


def format_tags(tags: SnapshotTags) -> tuple[str, ...]:
    return (
        f"volume={tags.volume_name}",
        f"run={tags.run_id}",
        f"method={tags.method}",
        f"captured={tags.captured_at_ms}",
        *((_STREAMED,) if tags.streamed else (f"files={tags.file_count}", f"bytes={tags.size_bytes}")),
        f"disk={tags.disk_bytes}",
        *(f"hostname:{replica}={name}" for replica, name in sorted(tags.hostnames.items())),
    )


def parse_tags(snapshot: ResticSnapshot) -> SnapshotTags | None:
    """Return the description of a volume backup, or None if cloudless did not create the snapshot."""
    values = dict(tag.split("=", 1) for tag in snapshot.tags if "=" in tag)
    if streamed := _STREAMED in snapshot.tags:
        values |= {"files": str(snapshot.file_count), "bytes": str(snapshot.size_bytes)}
    try:
        return SnapshotTags(
            volume_name=values["volume"],
            run_id=values["run"],
            method=values["method"],
            captured_at_ms=int(values["captured"]),
            file_count=int(values["files"]),
            size_bytes=int(values["bytes"]),
            disk_bytes=int(values.get("disk", values["bytes"])),
            streamed=streamed,
            hostnames=_parse_hostnames(snapshot),
        )
    except (KeyError, ValueError):
        return None


def _parse_hostnames(snapshot: ResticSnapshot) -> dict[str, str]:
    matches = filter(None, map(_HOSTNAME_TAG.fullmatch, snapshot.tags))
    valid = [(match[1], match[2]) for match in matches if is_hostname(match[2])]
    return dict(valid[:VOLUME_HOSTNAMES_MAX])


def is_complete(snapshot: ResticSnapshot) -> bool:
    """Return whether a snapshot is a volume backup that contains all captured files."""
    tags = parse_tags(snapshot)
    if tags is None or (tags.streamed and "repaired" in snapshot.tags):  # `restic repair snapshots` removed lost data
        return False
    return (tags.file_count, tags.size_bytes) == (snapshot.file_count, snapshot.size_bytes)


def require_complete(snapshot: ResticSnapshot) -> SnapshotTags:
    """Return the description of a complete volume backup. Raises BackupVerificationFailed for any other snapshot."""
    tags = parse_tags(snapshot)
    if tags is None:
        raise BackupVerificationFailed(f"backup {snapshot.id[:8]} is not a volume backup", hint="use another backup")
    if not is_complete(snapshot):
        raise BackupVerificationFailed(
            f"backup {snapshot.id[:8]} is incomplete: it contains {snapshot.file_count} of {tags.file_count} files "
            f"and {snapshot.size_bytes} of {tags.size_bytes} bytes",
            hint="create a new backup, or use an earlier one",
        )
    return tags
