"""Describe the uploads of a log, and select those that a replay needs.

Each upload contains a *batch*: all segments from the batch's first one, including the incomplete last one. It therefore
replaces the earlier uploads of that batch, and merging the uploads needs no download. The next batch starts with the
incomplete segment. The tags are stored in targets: never rename one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cloudless.core.backups.volumes.snapshot_list import CLOCK_SKEW_MAX_MS
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model.storage.wal_archive import WalStream

BATCH_DIRECTORY = "wal"


@dataclass(frozen=True, slots=True)
class WalBatch:
    """`stream` has the fields that a recovery needs, as they were at the upload."""

    snapshot: ResticSnapshot
    stream: WalStream
    first_segment: str

    @property
    def uploaded_at_ms(self) -> int:
        """The clocks of the receiver and of the database can differ, so this is the later of their times."""
        return max(self.snapshot.time_ms, self.stream.archived_until_ms)


def format_batch_tags(stream: WalStream, first_segment: str, size_bytes: int) -> tuple[str, ...]:
    return (
        f"stream={stream.id}",
        f"started={stream.started_at_ms}",
        f"until={stream.archived_until_ms}",
        f"first={first_segment}",
        f"bytes={size_bytes}",
    )


def parse_batch(snapshot: ResticSnapshot) -> WalBatch | None:
    """Return None unless the snapshot is a complete upload of a log."""
    values = dict(tag.split("=", 1) for tag in snapshot.tags if "=" in tag)
    try:
        stream = WalStream(
            id=values["stream"], started_at_ms=int(values["started"]), archived_until_ms=int(values["until"])
        )
        is_valid = all(0 <= at_ms < 10**14 for at_ms in (stream.started_at_ms, stream.archived_until_ms))
        is_whole = int(values["bytes"]) == snapshot.size_bytes
        return WalBatch(snapshot, stream, values["first"]) if is_valid and is_whole else None
    except (KeyError, ValueError):
        return None


def index_uploads(snapshots: Iterable[ResticSnapshot]) -> dict[str, list[WalBatch]]:
    """Return the complete uploads, by stream ID and in the order of the log."""

    def rank(batch: WalBatch) -> tuple[str, int, int, int]:
        return batch.first_segment, batch.snapshot.size_bytes, batch.stream.archived_until_ms, batch.snapshot.time_ms

    index: dict[str, list[WalBatch]] = {}
    for upload in sorted(filter(None, map(parse_batch, snapshots)), key=rank):
        index.setdefault(upload.stream.id, []).append(upload)
    return index


def list_batches(index: Mapping[str, Sequence[WalBatch]], stream: WalStream) -> list[WalBatch]:
    """Return the last upload of each of a stream's batches, in the order of the log."""
    uploads = (upload for upload in index.get(stream.original_id, ()) if _belongs_to(upload, stream))
    return list({upload.first_segment: upload for upload in uploads}.values())


def select_batches(batches: Sequence[WalBatch], from_ms: int, until_ms: int = 0) -> list[WalBatch]:
    """Return the batches of one stream that cover a period. An `until_ms` of 0 selects the end of the log."""
    selected: list[WalBatch] = []
    for batch in batches:
        if selected or batch is batches[-1] or batch.uploaded_at_ms + CLOCK_SKEW_MAX_MS >= from_ms:
            selected.append(batch)
            if 0 < until_ms < batch.stream.archived_until_ms:
                break
    return selected


def _belongs_to(upload: WalBatch, stream: WalStream) -> bool:
    """A replay must not receive the segments on the other side of a damaged upload."""
    until_ms = upload.stream.archived_until_ms
    if stream.damaged_until_ms and until_ms <= stream.damaged_until_ms:
        return False
    return not stream.parent_id or until_ms <= stream.archived_until_ms
