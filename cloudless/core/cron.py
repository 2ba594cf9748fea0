"""Parse cron expressions and compute their due times. All times are milliseconds since the epoch.

Daylight saving time follows Debian's cron. A schedule with a fixed hour and minute is due once per day: right after a
skipped hour, and in the first pass of a repeated hour. A schedule whose hour or minute starts with `*` follows real
time.

The libraries are imported on first use, so that a process without schedules does not load them.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo

from cloudless.errors import UserError

ALIASES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
FIELD_COUNT = 5
MAX_EXPRESSION_LENGTH = 256
# These names refer to a setting of the host, which can differ between coordinators.
HOST_TIME_ZONES = ("localtime", "posixrules")
SYNTAX_ADVICE = (
    'use five fields (minute, hour, day of month, month, day of week), such as "0 3 * * *", '
    "or @hourly, @daily, @weekly, @monthly or @yearly"
)


@dataclass(frozen=True, slots=True)
class Cron:
    """A valid schedule, as returned by `parse_cron`."""

    expression: str
    zone: tzinfo

    def due_times(self, after_ms: int) -> Iterator[int]:
        """Yield the due times that are later than `after_ms`, in strictly ascending order."""
        from cronsim import CronSim

        for due in CronSim(self.expression, datetime.fromtimestamp(after_ms // 1000, self.zone)):
            due_ms = int(due.timestamp()) * 1000
            # During a repeated hour, cronsim returns times of the first pass, which are in the past.
            if due_ms > after_ms:
                after_ms = due_ms
                yield due_ms

    def next_due_ms(self, after_ms: int) -> int:
        """Return the first due time that is later than `after_ms`."""
        due_ms = next(self.due_times(after_ms), None)
        if due_ms is None:
            raise UserError(f"the cron expression {self.expression!r} matches no date; check its day and month")
        return due_ms

    def find_latest_due_ms(self, after_ms: int, now_ms: int) -> int | None:
        """Return the last due time that is later than `after_ms` and not later than `now_ms`.

        The binary search stays fast after a long outage. It also always agrees with `next_due_ms`, whereas cronsim's
        reverse iteration misses due times during a repeated hour.
        """
        latest_ms = None
        while (due_ms := self.next_due_ms(after_ms)) <= now_ms:
            latest_ms = after_ms = due_ms
            middle_ms = (due_ms + now_ms) // 2
            if self.next_due_ms(middle_ms) <= now_ms:
                after_ms = middle_ms
            else:
                now_ms = middle_ms
        return latest_ms


def parse_cron(expression: str, time_zone: str = "") -> Cron:
    """Validate a schedule, or raise UserError. An empty time zone means UTC."""
    from cronsim import CronSimError

    if len(expression) > MAX_EXPRESSION_LENGTH:
        raise UserError(f"the cron expression is longer than {MAX_EXPRESSION_LENGTH} characters; shorten it")
    fields = ALIASES.get(expression.strip().lower(), expression).split()
    if len(fields) != FIELD_COUNT:
        raise UserError(f"{expression!r} is not a valid cron expression; {SYNTAX_ADVICE}")
    cron = Cron(" ".join(fields), parse_time_zone(time_zone))
    try:
        cron.next_due_ms(0)
    except CronSimError as error:
        reason = str(error).lower()
        raise UserError(f"{expression!r} is not a valid cron expression ({reason}); {SYNTAX_ADVICE}") from error
    return cron


def parse_time_zone(name: str) -> tzinfo:
    """Look up an IANA time zone, or raise UserError. An empty name means UTC."""
    if name in ("", "UTC"):
        return UTC
    from zoneinfo import ZoneInfo

    message = f"{name!r} is not a known time zone; use an IANA name such as Europe/Berlin or UTC"
    if name in HOST_TIME_ZONES:
        raise UserError(message)
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:
        raise UserError(message) from error
