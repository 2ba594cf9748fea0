"""Format sizes and durations for display, for example as "1.5 GiB", "40 min" or "3 days"."""

from __future__ import annotations

BINARY_UNITS = (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10))
DECIMAL_UNITS = (("GB", 10**9), ("MB", 10**6), ("kB", 10**3))


def size(count_bytes: int, units: tuple[tuple[str, int], ...] = BINARY_UNITS) -> str:
    for unit, factor in units:
        if count_bytes >= factor:
            return f"{count_bytes / factor:.1f} {unit}"
    return f"{count_bytes} B"


def duration(seconds: float) -> str:
    """Format a duration with a single unit.

    Durations below two minutes are shown in seconds, and durations of two days or more are shown in days.
    """
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    for unit, factor, upper_bound in (("s", 1, 120), ("min", 60, 7200), ("h", 3600, 172_800)):
        if seconds < upper_bound:
            return f"{seconds / factor:.0f} {unit}"
    return f"{seconds / 86_400:.0f} days"
