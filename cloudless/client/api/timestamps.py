"""Convert between the timestamps of API messages and `datetime` objects."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

_EPOCH = datetime.fromtimestamp(0, UTC)


def to_datetime(at_ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=at_ms)


def to_unix_ms(moment: float | datetime | None) -> int:
    """Convert a time, or an age in seconds. None becomes 0, which sets no limit."""
    if moment is None:
        return 0
    return max(1, round(1000 * (moment.timestamp() if isinstance(moment, datetime) else time.time() - moment)))
