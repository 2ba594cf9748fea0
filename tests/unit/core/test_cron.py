"""Cron expressions, time zones and daylight saving changes."""

import pytest

from cloudless.core.cron import parse_cron
from cloudless.errors import UserError
from tests.harness.sim.calendars import CLOCK_CHANGES, CRONS, HOUR_MS, MINUTE_MS


@pytest.mark.extended
@pytest.mark.parametrize("change", CLOCK_CHANGES, ids=lambda change: change.at)
def test_due_times_match_the_calendar_from_every_point_of_a_clock_change(change):
    start_ms = change.at_ms - 30 * HOUR_MS
    for expression in CRONS:
        cron = parse_cron(expression, change.zone)
        expected = change.list_due_times(expression, start_ms + 1, change.at_ms + 30 * HOUR_MS)
        for now_ms in range(change.at_ms - 2 * HOUR_MS, change.at_ms + 2 * HOUR_MS, 10 * MINUTE_MS):
            assert cron.next_due_ms(now_ms) == min(due_ms for due_ms in expected if due_ms > now_ms)
            assert cron.find_latest_due_ms(start_ms, now_ms) == max(due_ms for due_ms in expected if due_ms <= now_ms)


def test_an_outage_of_decades_has_one_latest_due_time():
    assert parse_cron("* * * * *").find_latest_due_ms(0, 30_000_000 * MINUTE_MS + 5) == 30_000_000 * MINUTE_MS
    assert parse_cron("@daily").find_latest_due_ms(0, 24 * HOUR_MS - 1) is None


@pytest.mark.parametrize(
    "expression",
    ["", "* * * *", "0 0 3 * * *", "@reboot", "61 * * * *", "0 0 30 2 *", "0 0 */31 2 1#5", "0 0 * * 1/2#3"],
)
def test_invalid_expressions_are_rejected(expression):
    with pytest.raises(UserError, match="cron expression"):
        parse_cron(expression)


@pytest.mark.parametrize("zone", ["Berlin", "Europe", "localtime", "../UTC", "zone.tab", "a\0b", "a" * 256])
def test_invalid_time_zones_are_rejected(zone):
    with pytest.raises(UserError, match="not a known time zone"):
        parse_cron("@daily", zone)
