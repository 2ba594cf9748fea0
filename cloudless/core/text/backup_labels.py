"""Identify a volume backup in messages and tables."""

from __future__ import annotations

from datetime import UTC, datetime

from cloudless.core.text.quantities import format_size

SHORT_ID_LENGTH = 8


def format_backup_time(at_ms: int) -> str:
    """Format a time in the notation that `backup restore --at` accepts."""
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def describe_backup(snapshot_id: str, captured_at_ms: int, size_bytes: int) -> str:
    return f"backup {snapshot_id[:SHORT_ID_LENGTH]} ({format_backup_time(captured_at_ms)}, {format_size(size_bytes)})"
