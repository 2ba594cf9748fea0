"""The file names of WAL segments. On one timeline, their alphabetical order is their order in the log."""

from __future__ import annotations

import re

SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")


def shift_segment(name: str, count: int, segment_bytes: int) -> str:
    """Return the name of the segment that is `count` segments later."""
    per_group = 2**32 // segment_bytes
    group, index = divmod(int(name[8:16], 16) * per_group + int(name[16:], 16) + count, per_group)
    return f"{name[:8]}{group:08X}{index:08X}"
