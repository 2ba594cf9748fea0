"""The console reads and shows times in the browser's zone. The coordinator is a fake."""

from datetime import datetime

import pytest

from cloudless.core.text.backup_labels import split_time, to_microseconds
from tests.integration.console_crowd import crowd
from tests.integration.console_page import open_page

pytestmark = pytest.mark.integration
PARSE = """async text => {
  const { parseTime } = await import("./time_zone.js");
  try { return parseTime(text); } catch (error) { return error.message; }
}"""


@pytest.fixture(scope="module")
def page(browser):
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, timezone_id="Europe/Berlin")
        yield page
        page.context.close()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-01-14 16:59:30", "2026-01-14T15:59:30.999999Z"),
        (" 2026-07-14T00:00:00 ", "2026-07-13T22:00:00.999999Z"),
        ("2026-07-14 16:59:30Z", "2026-07-14T16:59:30.999999Z"),
        ("2026-07-14 16:59:30.12345+00", "2026-07-14T16:59:30.123450Z"),
        ("2026-07-14 16:59:30 -03:30", "2026-07-14T20:29:30.999999Z"),
        ("2026-10-25 02:30:00 +01:00", "2026-10-25T01:30:00.999999Z"),
    ],
)
def test_an_entered_time_selects_the_same_instant_as_in_the_cli(page, text, expected):
    fields = split_time(to_microseconds(datetime.fromisoformat(expected)))
    assert page.evaluate(PARSE, text) == {"atMs": fields["at_ms"], "excludedUs": fields["excluded_us"]}


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("2026-10-25 02:30:00", "Enter 2026-10-25 02:30:00 +02:00 or 2026-10-25 02:30:00 +01:00."),
        ("2026-03-29 02:30:00", "does not exist in Europe/Berlin"),
        ("2026-02-30 12:00:00", "Enter a date and a time"),
        ("2026-01-14 16:59", "with seconds"),
        ("01/02/2026 12:00:00", "Enter a date and a time"),
        ("1970-01-01 00:00:00", "Enter a date and a time"),
    ],
)
def test_a_time_that_is_ambiguous_or_impossible_is_rejected(page, text, error):
    assert error in page.evaluate(PARSE, text)
