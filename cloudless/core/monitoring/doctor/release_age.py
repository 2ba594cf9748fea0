"""Mention a release that is old enough to lack security fixes. The dates are built in, so nothing is contacted."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import date, timedelta

from cloudless.core.versions import has_reached, level_of, parse_version

RELEASE_DATES = {
    "0.14": date(2027, 1, 5),
    "0.15": date(2027, 1, 5),
}
"""Earlier releases count as the first one. Until a version is released, its date is the start of its development."""
AGE_MAX = timedelta(days=183)


def find_old_release(versions: Iterable[str], today: date | None) -> str:
    """Return the oldest of the versions if it is more than six months old, or ""."""
    oldest = min(filter(parse_version, versions), key=lambda version: parse_version(version) or (), default="")
    if not oldest or today is None:
        return ""
    dates = (released for level, released in RELEASE_DATES.items() if has_reached(level, level_of(oldest)))
    return oldest if today - min(dates, default=today) > AGE_MAX else ""
