"""Parse an ISO 8601 date or time together with its precision."""

from __future__ import annotations

import re
from datetime import UTC, datetime

_MOMENT = re.compile(r"\d{4}-\d\d-\d\d(?:$|[T ](\d\d:\d\d)(:\d\d)?([.,]\d)?)")
DAY_S = 86_400


def parse_moment(text: str) -> tuple[datetime, int]:
    """Return the start of the day, minute or second that `text` names, and its length. Raises ValueError.

    The length is in seconds, and 0 for a time with a fraction. The result has a time zone only if the text has one.
    """
    if not (match := _MOMENT.match(text)):
        raise ValueError(f"{text!r} is not a date")
    moment = datetime.fromisoformat(text.removesuffix(" UTC"))
    if text.endswith(" UTC") and moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return moment, 0 if match[3] else 1 if match[2] else 60 if match[1] else DAY_S
