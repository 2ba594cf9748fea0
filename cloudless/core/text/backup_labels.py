"""Identify a volume backup in messages and tables."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from cloudless.core.text.quantities import format_size

SHORT_ID_LENGTH = 8
_EPOCH = datetime.fromtimestamp(0, UTC)


def format_backup_time(at_ms: int) -> str:
    """Format a time in the notation that `backup restore --at` accepts."""
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def format_replay_time(at_ms: int, excluded_us: int) -> str:
    """Format the end of a replay exactly. A time without a fraction includes its whole second."""
    fraction_us = at_ms % 1000 * 1000 + 999 - excluded_us
    second = format_backup_time(at_ms)
    return second if fraction_us == 999_999 else f"{second.removesuffix('Z')}.{fraction_us:06}Z"


def to_microseconds(moment: datetime) -> int:
    return (moment - _EPOCH) // timedelta(microseconds=1)


def split_time(at_us: int) -> dict[str, int]:
    """Return the fields of a restore request whose last included microsecond is `at_us`."""
    return {"at_ms": max(1, at_us // 1000), "excluded_us": 999 - at_us % 1000}


def describe_backup(snapshot_id: str, captured_at_ms: int, size_bytes: int) -> str:
    return f"backup {snapshot_id[:SHORT_ID_LENGTH]} ({format_backup_time(captured_at_ms)}, {format_size(size_bytes)})"
