"""Store the logs of finished attempts on disk, within a size limit and an age limit.

When the archive is too large, the workload that uses the most space loses its oldest segment. A noisy workload thus
displaces only its own logs and those of workloads that use more space. Each removal is recorded as a gap.

The methods do blocking file I/O and raise OSError. Only one method that writes may run at a time. Files that do not
belong to the archive are neither counted nor removed.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.agent.logs.archive_format import (
    AGE_LIMIT,
    LOW_DISK,
    SIZE_LIMIT,
    Gap,
    Owner,
    Segment,
    parse_file_name,
    parse_owner,
)

SEGMENTS_MAX = 5_000
BLOCK_BYTES = 4096
PRUNED_SHARE = 0.9
"""An archive that has exceeded a limit is reduced to this share of the limit, so that it is not scanned on every write.
"""
GAP_RETENTION_S = 30 * 86_400
TASK_GAPS_MAX = 100
"""The number of gaps that a workload keeps for tasks without retained output. Older gaps are merged."""
EMPTY_OWNERS_MAX = 1_000
"""The number of workloads without retained output whose gaps are kept. Each needs a directory."""
HEADROOM_BYTES, HEADROOM_SHARE = 5 << 30, 0.15
"""Logs are removed when the free space above the disk reserve falls below the smaller of these values. This happens
before the volume trash is purged and before tasks are affected.
"""
HEADROOM_INODES = 20_000
UPGRADE_MARKER = "upgraded"
"""An empty file whose modification time is the time at which an upgraded node started to retain logs."""
_TEMPORARY = "segment.tmp"


class _StoredSegment(NamedTuple):
    segment: Segment
    size: int
    written_s: float


class LogArchive:
    """The directory that contains a node's retained logs."""

    def __init__(self, directory: Path, *, bytes_max: int, age_max_s: float, reserve_bytes: int) -> None:
        self.directory = directory
        self.bytes_max = bytes_max
        self.age_max_s = age_max_s
        self._reserve_bytes = reserve_bytes
        self.used_bytes = 0
        self._segment_count = 0

    # --- reading ---

    def list_owners(self) -> list[Owner]:
        return [owner for name in _list_directory(self.directory) if (owner := parse_owner(name))]

    def list_files(self, owner: Owner) -> tuple[list[Segment], list[Gap]]:
        """Return the segments of a workload, sorted by task, attempt and number, and its gaps."""
        names = _list_directory(self.directory / owner.name) if parse_owner(owner.name) else []
        files = [parse_file_name(name) for name in names]
        return sorted(f for f in files if isinstance(f, Segment)), sorted(f for f in files if isinstance(f, Gap))

    def find_owner(self, task_id: str) -> Owner | None:
        for owner in self.list_owners():
            segments, gaps = self.list_files(owner)
            if any(file.task_id == task_id for files in (segments, gaps) for file in files):
                return owner
        return None

    def get_path(self, owner: Owner, file: Segment | Gap) -> Path:
        return self.directory / owner.name / file.name

    def find_upgrade_ms(self) -> int:
        """Return the time at which this node started to retain logs after an upgrade, or 0 if it always has."""
        try:
            return round((self.directory / UPGRADE_MARKER).stat().st_mtime * 1000)
        except OSError:
            return 0

    def measure_shortage(self) -> tuple[int, int]:
        """Return the number of bytes and inodes that must be freed before the disk has enough space for logs."""
        space = measure_space(self.directory)
        needed_bytes = self._reserve_bytes + min(HEADROOM_BYTES, round(space.total_bytes * HEADROOM_SHARE))
        needed_inodes = min(HEADROOM_INODES, round(space.total_inodes * HEADROOM_SHARE))
        return max(0, needed_bytes - space.free_bytes), max(0, needed_inodes - space.free_inodes)

    # --- writing ---

    def create(self) -> None:
        self.directory.mkdir(mode=0o700, exist_ok=True)

    def add_segment(self, owner: Owner, segment: Segment, content: bytes, now_s: float) -> None:
        """Write a segment atomically. The first segment of an attempt replaces the remains of an interrupted copy."""
        path, temporary = self.get_path(owner, segment), self.directory / _TEMPORARY
        self._create_directory(owner)
        if segment.number == 0:
            for existing in self.list_files(owner)[0]:
                if (existing.task_id, existing.attempt) == (segment.task_id, segment.attempt):
                    self.get_path(owner, existing).unlink()
        try:
            with temporary.open("wb") as file:
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
            os.utime(temporary, (now_s, now_s))
            temporary.replace(path)
        finally:
            temporary.unlink(missing_ok=True)
        self.used_bytes += _round_to_blocks(len(content))
        self._segment_count += 1
        if self.used_bytes > self.bytes_max or self._segment_count > SEGMENTS_MAX:
            self.prune(now_s)

    def add_gap(self, owner: Owner, gap: Gap, now_s: float) -> None:
        """Record a gap. It is merged with the existing gap that has the same task and reason."""
        self._create_directory(owner)
        gaps = self.list_files(owner)[1]
        existing = next((other for other in gaps if (other.task_id, other.reason) == (gap.task_id, gap.reason)), None)
        path = self.get_path(owner, gap.merge(existing) if existing else gap)
        if existing:
            self.get_path(owner, existing).rename(path)
        path.touch()
        os.utime(path, (now_s, now_s))

    def prune(self, now_s: float) -> None:
        """Remove the segments that exceed the age limit, the size limit or the available disk space."""
        (self.directory / _TEMPORARY).unlink(missing_ok=True)
        stored = {owner: self._remove_expired(owner, now_s) for owner in self.list_owners()}
        self.used_bytes = sum(file.size for files in stored.values() for file in files)
        self._segment_count = sum(map(len, stored.values()))
        bytes_max = round(self.bytes_max * PRUNED_SHARE) if self.used_bytes > self.bytes_max else self.bytes_max
        count_max = round(SEGMENTS_MAX * PRUNED_SHARE) if self._segment_count > SEGMENTS_MAX else SEGMENTS_MAX
        self._evict(stored, bytes_max, count_max, SIZE_LIMIT, now_s)
        short_bytes, short_inodes = self.measure_shortage()
        self._evict(stored, self.used_bytes - short_bytes, self._segment_count - short_inodes, LOW_DISK, now_s)
        self._remove_empty_owners([owner for owner, files in stored.items() if not files])

    def _create_directory(self, owner: Owner) -> None:
        self.directory.mkdir(mode=0o700, exist_ok=True)
        (self.directory / owner.name).mkdir(exist_ok=True)

    def _remove_expired(self, owner: Owner, now_s: float) -> list[_StoredSegment]:
        """Remove a workload's expired segments and gaps. Return its remaining segments, newest first."""
        segments, gaps = self.list_files(owner)
        for gap in gaps:
            with suppress(OSError):
                if self.get_path(owner, gap).stat().st_mtime < now_s - GAP_RETENTION_S:
                    self.get_path(owner, gap).unlink()
        self._merge_old_gaps(owner, now_s)
        files = []
        for segment in segments:
            with suppress(OSError):
                status = self.get_path(owner, segment).stat()
                files.append(_StoredSegment(segment, _round_to_blocks(status.st_size), status.st_mtime))
        oldest_s = now_s - self.age_max_s
        self._remove(owner, [file.segment for file in files if file.written_s < oldest_s], AGE_LIMIT, now_s)
        with suppress(OSError):  # succeeds only if the directory is empty
            (self.directory / owner.name).rmdir()
        remaining = (file for file in files if file.written_s >= oldest_s)
        return sorted(remaining, key=lambda file: (file.segment.last_ms, file.segment), reverse=True)

    def _merge_old_gaps(self, owner: Owner, now_s: float) -> None:
        """Replace the oldest gaps of tasks without retained output by one gap of the workload for each reason."""
        segments, gaps = self.list_files(owner)
        exempt_ids = {"", *(segment.task_id for segment in segments)}
        old = sorted((gap for gap in gaps if gap.task_id not in exempt_ids), key=lambda gap: gap.last_ms)
        del old[-TASK_GAPS_MAX:]
        for reason in {gap.reason for gap in old}:
            group = [gap for gap in old if gap.reason == reason]
            merged = Gap("", 0, 0, min(gap.first_ms for gap in group), group[-1].last_ms, reason)
            self._replace_by_gap(owner, group, merged, now_s)

    def _remove_empty_owners(self, owners: list[Owner]) -> None:
        """Limit the number of workloads that have only gaps, by removing those with the oldest gaps."""
        if len(owners) <= EMPTY_OWNERS_MAX:
            return
        owners = sorted(owners, key=lambda owner: max((gap.last_ms for gap in self.list_files(owner)[1]), default=0))
        for owner in owners[:-EMPTY_OWNERS_MAX]:
            with suppress(OSError):
                for gap in self.list_files(owner)[1]:
                    self.get_path(owner, gap).unlink()
                (self.directory / owner.name).rmdir()

    def _evict(
        self, stored: dict[Owner, list[_StoredSegment]], bytes_max: int, count_max: int, reason: str, now_s: float
    ) -> None:
        sizes = {owner: sum(file.size for file in files) for owner, files in stored.items()}
        evicted: dict[Owner, list[Segment]] = {}

        def rank(owner: Owner) -> tuple[int, int]:
            usage = sizes[owner] if self.used_bytes > bytes_max else len(stored[owner])
            return usage, -stored[owner][-1].segment.last_ms

        while self._segment_count and (self.used_bytes > bytes_max or self._segment_count > count_max):
            owner = max((owner for owner, files in stored.items() if files), key=rank)
            file = stored[owner].pop()
            sizes[owner] -= file.size
            self.used_bytes -= file.size
            self._segment_count -= 1
            evicted.setdefault(owner, []).append(file.segment)
        for owner, segments in evicted.items():
            self._remove(owner, segments, reason, now_s)

    def _remove(self, owner: Owner, segments: list[Segment], reason: str, now_s: float) -> None:
        """Remove segments and record the gap."""
        if not segments:
            return
        gap = Gap("", 0, 0, min(s.first_ms for s in segments), max(s.last_ms for s in segments), reason)
        self._replace_by_gap(owner, segments, gap, now_s)

    def _replace_by_gap(self, owner: Owner, files: Sequence[Segment | Gap], gap: Gap, now_s: float) -> None:
        """Remove files and record a gap. The gap comes first if possible, so that a crash cannot hide it."""
        with suppress(OSError):
            self.add_gap(owner, gap, now_s)
        for file in files:
            with suppress(OSError):
                self.get_path(owner, file).unlink()
        with suppress(OSError):  # the disk may have had no free inode for the first try
            self.add_gap(owner, gap, now_s)


def _round_to_blocks(size: int) -> int:
    return max(1, -(-size // BLOCK_BYTES)) * BLOCK_BYTES


def _list_directory(directory: Path) -> list[str]:
    try:
        return os.listdir(directory)
    except (FileNotFoundError, NotADirectoryError):
        return []
