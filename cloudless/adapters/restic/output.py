"""Parse what restic's commands print to stdout."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable
from datetime import datetime
from typing import Any

from cloudless.adapters.restic.array_parser import ArrayParser
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot

OnProgress = Callable[[int], None]
"""Receives the number of bytes that have been processed so far."""


class JsonOutput:
    """Collects the result of a command that runs with `--json`, and forwards its progress."""

    def __init__(self, on_progress: OnProgress | None = None) -> None:
        self._on_progress = on_progress
        self.summary: dict[str, Any] = {}

    def read(self, line: str) -> None:
        try:
            document = json.loads(line)
        except ValueError:
            return
        match document:
            case {"message_type": "summary"}:
                self.summary = document
            case {"message_type": "status"} if self._on_progress is not None:
                self._on_progress(document.get("bytes_done") or document.get("bytes_restored", 0))


class SnapshotListing:
    """Collects the output of `snapshots --json`, which is one line with about 1 KB for each snapshot."""

    def __init__(self) -> None:
        self._parser = ArrayParser("[", "]")
        self.snapshots: list[ResticSnapshot] = []

    async def read(self, chunk: bytes) -> None:
        self.snapshots += map(_parse_snapshot, self._parser.feed(chunk))

    @property
    def is_complete(self) -> bool:
        return self._parser.is_complete


class RepairDryRun:
    """Collects the abbreviated IDs of the snapshots that `repair snapshots --dry-run` would change."""

    def __init__(self) -> None:
        self._current_id = ""
        self.damaged_ids: list[str] = []

    def read(self, line: str) -> None:
        if match := re.match(r"snapshot ([0-9a-f]{8,}) of ", line):
            self._current_id = match[1]
        elif self._current_id and line in ("would save new snapshot", "would delete empty snapshot"):
            self.damaged_ids.append(self._current_id)


def build_snapshot(snapshot_id: str, time_ms: int, tags: tuple[str, ...], summary: dict[str, Any]) -> ResticSnapshot:
    return ResticSnapshot(
        id=snapshot_id,
        time_ms=time_ms,
        tags=tags,
        file_count=summary.get("total_files_processed", 0),
        size_bytes=summary.get("total_bytes_processed", 0),
        added_bytes=summary.get("data_added_packed", 0),
    )


def _parse_snapshot(document: dict[str, Any]) -> ResticSnapshot:
    time_ms = round(datetime.fromisoformat(document["time"]).timestamp() * 1000)
    tags = tuple(map(sys.intern, document.get("tags") or ()))
    # `restic repair snapshots` removes lost data from a snapshot, but keeps the summary of the original.
    summary = None if "repaired" in tags else document.get("summary")
    return build_snapshot(document["id"], time_ms, tags, summary or {})
