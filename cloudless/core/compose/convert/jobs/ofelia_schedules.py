"""Convert ofelia's schedules, which can have a seconds field or an interval, to five-field cron expressions."""

from __future__ import annotations

import re

from cloudless.core.cron import FIELD_COUNT, parse_cron
from cloudless.errors import UserError

_INTERVAL = re.compile(r"@every (?:([0-9]{1,6})h)?(?:([0-9]{1,6})m)?(?:([0-9]{1,6})s)?")
_EXPRESSIONS_BY_INTERVAL_S = {
    **{minutes * 60: f"*/{minutes} * * * *" for minutes in range(1, 60) if 60 % minutes == 0},
    **{hours * 3600: f"0 */{hours} * * *" for hours in range(1, 24) if 24 % hours == 0},
    86_400: "0 0 * * *",
    7 * 86_400: "0 0 * * 0",
}


def convert_schedule(schedule: str, time_zone: str) -> str:
    """Return the equivalent cron expression, or raise UserError if there is none."""
    fields = schedule.replace("?", "*").split()
    if fields[:1] == ["@every"]:
        fields = _convert_interval(" ".join(fields)).split()
    elif len(fields) == FIELD_COUNT + 1 and not fields.pop(0).isdecimal():
        raise UserError(f"the schedule {schedule!r} is due more than once per minute")
    return parse_cron(" ".join(fields), time_zone).expression


def _convert_interval(schedule: str) -> str:
    if match := _INTERVAL.fullmatch(schedule):
        hours, minutes, seconds = map(int, match.groups("0"))
        if expression := _EXPRESSIONS_BY_INTERVAL_S.get(hours * 3600 + minutes * 60 + seconds):
            return expression
    raise UserError(f"no cron expression is equivalent to the schedule {schedule!r}")
