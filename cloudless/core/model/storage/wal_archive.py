"""The archived write-ahead log (WAL) of a PostgreSQL volume. `core.backups.wal` explains the design."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.core.model.unknown_fields import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseImage(Evolving):
    """An image with PostgreSQL's programs. `digest` is the pushed version, or "" for an image from a registry."""

    reference: str = ""
    digest: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalStream(Evolving):
    """An uninterrupted part of the log of the directory `volume_id`. Its times are from the database's clock.

    `node_id` runs the receiver, and is empty once it has deleted its files. `history` identifies the server and its
    timeline. The target has all commits up to `archived_until_ms`. `end_reason` is empty while the stream is open.
    """

    id: str
    volume_id: str = ""
    node_id: str = ""
    history: str = ""
    first_segment: str = ""
    segment_bytes: int = 0
    image: DatabaseImage = field(default_factory=DatabaseImage)
    started_at_ms: int = 0
    archived_until_ms: int = 0
    end_reason: str = ""
    uploaded_until_ms: int = 0
    """The value of `archived_until_ms` at the last upload. An idle database needs no uploads."""
    parent_id: str = ""
    """Set if this is the intact part of that stream before a damaged upload. Its uploads and bases have that ID."""
    damaged_until_ms: int = 0
    """The uploads up to this time do not belong to the stream, because the last of them was damaged."""
    scan_failing_since_ms: int = 0
    """The time of the first failed search for the last commit, after the stream has ended."""

    @property
    def original_id(self) -> str:
        return self.parent_id or self.id


@dataclass(frozen=True, slots=True, kw_only=True)
class WalArchive(Evolving):
    """The streams that belong to the backups of one repository, oldest first.

    `is_configured` means that the database may have the role and the settings for streaming. `obstacle` is the reason
    why the server is unsuitable. `failing_since_ms` applies to `receive_error` and `upload_error`. `gap` is the cause
    of the last unplanned gap. `upload_count` counts the uploads since the last pruning.
    """

    streams: tuple[WalStream, ...] = ()
    window_s: float = 0.0
    is_configured: bool = False
    obstacle: str = ""
    receive_error: str = ""
    upload_error: str = ""
    upload_reason_code: str = ""
    failing_since_ms: int = 0
    gap: str = ""
    gap_at_ms: int = 0
    upload_count: int = 0
    pruned_at_ms: int = 0
    checked_at_ms: int = 0
    pruning_error: str = ""
    resumed_at_ms: int = 0
    """When the end of an `upload_error` last ended the backoff of failed operations."""
