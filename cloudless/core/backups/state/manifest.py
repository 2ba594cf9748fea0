"""Define and parse the backup manifest, which describes a backup's cluster, time, parts and checksums.

The manifest can be read without the key, so it contains only names, addresses, numbers and hashes. It is stored at the
start of the file and is authenticated together with the content, so a modified manifest makes decryption fail.

    part       content                                                        included
    ─────────  ─────────────────────────────────────────────────────────────  ──────────────────────────────────────
    state      the etcd snapshot: the database followed by its SHA-256        always
    identity   CAs, keys and tokens, so that nodes do not have to re-enroll   if they exist and there is a backup key

`state_digest` is the digest of the coordinator's in-memory state at `revision`. It is computed independently of the
snapshot, so a snapshot with the same digest contains exactly the state that the cluster served.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from cloudless.errors import FieldViolation, InvalidSpec

FORMAT = 1
"""The backup format that this version writes, which is also the newest format that it can read."""

STATE = "state"
IDENTITY = "identity"


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """One part of a backup, with its uncompressed size and hexadecimal SHA-256 hash."""

    name: str
    size_bytes: int
    sha256: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupMember:
    """An etcd member at the time of the backup. This is informational, because a restore creates new members."""

    name: str
    peer_urls: tuple[str, ...] = ()
    learner: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The metadata at the start of a backup file.

    Times are Unix milliseconds, and `etcd_cluster_id` is hexadecimal.
    """

    format: int = FORMAT
    cluster_id: str
    etcd_cluster_id: str
    revision: int
    state_digest: str
    created_at_ms: int
    created_by: str
    cloudless_version: str
    etcd_version: str
    proven: bool = False
    """Whether a test restore reproduced the state digest before the backup was delivered."""

    members: tuple[BackupMember, ...] = ()
    parts: tuple[Part, ...] = ()

    def to_document(self) -> dict[str, Any]:
        """Convert the manifest to JSON-compatible values."""
        members = [{**asdict(member), "peer_urls": list(member.peer_urls)} for member in self.members]
        return {**asdict(self), "members": members, "parts": [asdict(part) for part in self.parts]}


def parse_manifest(document: Any) -> Manifest:
    """Parse a backup manifest from decoded JSON.

    Unknown fields from newer releases are ignored. Raises InvalidSpec with the name of the invalid field.
    """
    if not isinstance(document, Mapping):
        raise InvalidSpec([FieldViolation("manifest", "must be an object")])
    number = document.get("format")
    if not isinstance(number, int) or not 1 <= number <= FORMAT:
        raise InvalidSpec(
            [
                FieldViolation(
                    "manifest.format",
                    f"format {number!r} is not supported; this version supports only formats up to {FORMAT}",
                )
            ],
            hint="use the version of cloudless that created the backup, or a newer version",
        )
    values = {name: _read_field(document, name, kind) for name, kind in _FIELDS.items()}
    members = tuple(_parse_member(entry, index) for index, entry in enumerate(_read_field(document, "members", list)))
    parts = tuple(_parse_part(entry, index) for index, entry in enumerate(_read_field(document, "parts", list)))
    if len({part.name for part in parts}) != len(parts) or STATE not in {part.name for part in parts}:
        raise InvalidSpec(
            [
                FieldViolation(
                    "manifest.parts",
                    "must include the cluster state, and each part must have a unique name",
                )
            ]
        )
    return Manifest(format=number, members=members, parts=parts, **values)


_FIELDS: dict[str, type] = {
    "cluster_id": str,
    "etcd_cluster_id": str,
    "revision": int,
    "state_digest": str,
    "created_at_ms": int,
    "created_by": str,
    "cloudless_version": str,
    "etcd_version": str,
    "proven": bool,
}


def _read_field(document: Mapping[str, Any], name: str, kind: type, path: str = "manifest") -> Any:
    value: Any = document.get(name)
    has_type = isinstance(value, kind) and isinstance(value, bool) is (kind is bool)
    if not has_type or (isinstance(value, int) and value < 0):
        raise InvalidSpec([FieldViolation(f"{path}.{name}", f"has an invalid value: {value!r:.60}")])
    return value


def _parse_part(entry: Any, index: int) -> Part:
    path = f"manifest.parts[{index}]"
    if not isinstance(entry, Mapping):
        raise InvalidSpec([FieldViolation(path, "must be an object")])
    sha256 = _read_field(entry, "sha256", str, path)
    if len(sha256) != 64 or not set(sha256) <= set("0123456789abcdef"):
        raise InvalidSpec([FieldViolation(f"{path}.sha256", "must be a SHA-256 hash")])
    return Part(
        name=_read_field(entry, "name", str, path),
        size_bytes=_read_field(entry, "size_bytes", int, path),
        sha256=sha256,
    )


def _parse_member(entry: Any, index: int) -> BackupMember:
    path = f"manifest.members[{index}]"
    if not isinstance(entry, Mapping):
        raise InvalidSpec([FieldViolation(path, "must be an object")])
    return BackupMember(
        name=_read_field(entry, "name", str, path),
        peer_urls=tuple(str(url) for url in _read_field(entry, "peer_urls", list, path)),
        learner=_read_field(entry, "learner", bool, path),
    )
