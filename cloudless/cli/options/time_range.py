"""Resolve `--since` and `--until` in the local time zone.

A range includes the whole day, minute or second that `--until` names. If a change of daylight saving time makes a local
time ambiguous, the range includes both meanings.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import NamedTuple

import click

from cloudless.cli.options.durations import Duration
from cloudless.core.text.moments import DAY_S, parse_moment

AHEAD_S = 3600
"""A clock time for `--until` that is at most this far ahead means the future instead of yesterday."""
HALF_DAY_S = DAY_S // 2
_CLOCK_TIME = re.compile(r"([0-9]{1,2}):([0-9]{2})(?::([0-9]{2}))?")
_YEAR_MAX = 9000


class Period(NamedTuple):
    """The Unix times that an argument covers. The end is exclusive."""

    start_s: float
    end_s: float


class ClockTime(NamedTuple):
    value: time
    length_s: int

    def list_occurrences(self, around_s: float) -> list[Period]:
        days = (date.fromtimestamp(around_s) + timedelta(days=offset) for offset in range(-2, 3))
        return [_to_period(datetime.combine(day, self.value), self.length_s) for day in days]

    def find_latest(self, limit_s: float) -> Period:
        return max(period for period in self.list_occurrences(limit_s) if period.start_s <= limit_s)

    def find_next(self, after_s: float) -> Period:
        return min(period for period in self.list_occurrences(after_s) if period.end_s > after_s)


TimeArgument = int | ClockTime | Period
"""An `int` is an age in seconds."""


class TimeRange(NamedTuple):
    """Unix times, where 0 means no limit and the end is exclusive. `age_s` is set if `--since` was a duration."""

    since_ms: int = 0
    until_ms: int = 0
    age_s: int = 0

    def describe(self) -> str:
        start = _format_time(self.since_ms) if self.since_ms else "the oldest entry"
        return f"from {start} to {_format_time(self.until_ms - 1) if self.until_ms else 'now'}"


class LogTime(click.ParamType):
    """A click parameter type for a duration, a clock time, or a date with an optional time."""

    name = "time"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> TimeArgument:
        if isinstance(value, TimeArgument):
            return value
        with suppress(ValueError, OverflowError, OSError, click.BadParameter):
            return _parse_argument(str(value).strip())
        self.fail(
            f"{value!r} is not a duration or a time: use a form such as 30m, 14:05, '2026-03-01 14:05' or "
            "2026-03-01T14:05:30Z",
            param,
            ctx,
        )


def _parse_argument(text: str) -> TimeArgument:
    if match := _CLOCK_TIME.fullmatch(text):
        return ClockTime(time(int(match[1]), int(match[2]), int(match[3] or 0)), 1 if match[3] else 60)
    if "-" not in text:
        return Duration().convert(text, None, None)
    moment, length_s = parse_moment(text.upper())
    if moment.year > _YEAR_MAX:
        raise ValueError("the year is out of range")
    return _to_period(moment, length_s)


def _to_period(moment: datetime, length_s: int) -> Period:
    if length_s == DAY_S:  # A local day can have 23 or 25 hours.
        return Period(moment.timestamp(), (moment + timedelta(days=1)).timestamp())
    starts_s = [moment.replace(fold=fold).timestamp() for fold in (0, 1)]
    return Period(min(starts_s), max(starts_s) + (length_s or 0.001))


def resolve_range(since: TimeArgument | None, until: TimeArgument | None, now_s: float, *, follow: bool) -> TimeRange:
    """Raises UsageError if the range is empty or starts in the future."""
    end_s = None if until is None or isinstance(until, ClockTime) else _to_absolute(until, now_s).end_s
    start_s = _resolve_start(since, now_s, end_s) if since else None
    if isinstance(until, ClockTime):
        end_s = _resolve_clock_end(until, since, start_s, now_s, HALF_DAY_S if follow else AHEAD_S)
    resolved = TimeRange(_to_ms(start_s), _to_ms(end_s), since if isinstance(since, int) else 0)
    if resolved.since_ms > now_s * 1000:
        raise click.UsageError(f"--since {_format_time(resolved.since_ms)} is in the future; use an earlier time")
    if 0 < resolved.until_ms <= resolved.since_ms:
        raise click.UsageError(f"--until must be later than --since, but the range is {resolved.describe()}")
    return resolved


def _to_absolute(argument: int | Period, now_s: float) -> Period:
    return Period(now_s - argument, now_s - argument) if isinstance(argument, int) else argument


def _resolve_start(since: TimeArgument, now_s: float, end_s: float | None) -> float:
    if not isinstance(since, ClockTime):
        return _to_absolute(since, now_s).start_s
    return since.find_latest(min(now_s, max(0, end_s - 0.001)) if end_s else now_s).start_s


def _resolve_clock_end(
    until: ClockTime, since: TimeArgument | None, start_s: float | None, now_s: float, ahead_s: float
) -> float:
    latest_s = until.find_latest(now_s + ahead_s).end_s
    if start_s is None or (isinstance(since, int) and latest_s > start_s):
        return latest_s
    end_s = until.find_next(max(0, start_s)).end_s
    is_tomorrow = date.fromtimestamp(end_s - 1) > date.fromtimestamp(now_s)
    # `--since 14:10 --until 14:00` is a mistake, while `--since 23:50 --until 00:10` is not.
    return latest_s if is_tomorrow and end_s - start_s > HALF_DAY_S else end_s


def _to_ms(at_s: float | None) -> int:
    return 0 if at_s is None else max(1, round(at_s * 1000))


def _format_time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC).astimezone():%Y-%m-%d %H:%M:%S %Z}"
