"""Describe common cron schedules in words."""

from __future__ import annotations

import re
from datetime import datetime

from cloudless.core.cron import parse_cron
from cloudless.errors import UserError


def describe_cron(expression: str, time_zone: str) -> str:
    zone = time_zone or "UTC"
    if match := re.fullmatch(r"(\d+) (\d+) \* \* \*", expression):
        return f"once a day at {int(match[2]):02}:{int(match[1]):02} {zone}"
    if re.fullmatch(r"\d+ \* \* \* \*|@hourly", expression):
        return "once an hour"
    return f"on the cron schedule `{expression}` ({zone})"


def describe_next_run(expression: str, time_zone: str, now_ms: int) -> str:
    zone = time_zone or "UTC"
    try:
        cron = parse_cron(expression, time_zone)
        due = datetime.fromtimestamp(cron.next_due_ms(now_ms) // 1000, cron.zone)
    except UserError:  # This machine may lack a time zone that the cluster has.
        return f"it runs {describe_cron(expression, time_zone)}"
    return f"the next run is at {due:%Y-%m-%d %H:%M} {zone}"
