"""How `--since` and `--until` are resolved in the local time zone, and sent to the coordinator."""

from datetime import datetime

import click
import pytest

from cloudless.cli.options.time_range import LogTime, resolve_range
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1.workload_pb2 import ReadLogsResponse
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked
from tests.unit.cli.log_history_fixtures import END, START, berlin, chunk  # noqa: F401

pytestmark = pytest.mark.usefixtures("berlin")


def resolve(now, since, until, follow=False):
    arguments = (text and LogTime().convert(text, None, None) for text in (since, until))
    return resolve_range(*arguments, datetime.fromisoformat(now).timestamp(), follow=follow).describe()


@pytest.mark.parametrize(
    ("now", "since", "until", "start", "end"),
    [
        ("01-04 15:00", "14:05", "14:05", "01-04 14:05:00 CET", "01-04 14:05:59 CET"),
        ("01-04 09:00", "14:00", "14:05:30", "01-03 14:00:00 CET", "01-03 14:05:30 CET"),
        ("01-04 09:00", "23:50", "0:10", "01-03 23:50:00 CET", "01-04 00:10:59 CET"),
        ("01-04 23:55", "23:50", "00:10", "01-04 23:50:00 CET", "01-05 00:10:59 CET"),
        ("01-04 14:07", "14:00", "14:10", "01-04 14:00:00 CET", "01-04 14:10:59 CET"),
        ("01-04 14:07", "3d", "14:10", "01-01 14:07:00 CET", "01-04 14:10:59 CET"),
        ("01-04 14:07", "3d", "18:00", "01-01 14:07:00 CET", "01-03 18:00:59 CET"),
        ("01-04 14:07", "1h", "18:00", "01-04 13:07:00 CET", "01-04 18:00:59 CET"),
        ("01-04 15:00", "2h", "1h", "01-04 13:00:00 CET", "01-04 13:59:59 CET"),
        ("01-04 15:00", "2027-01-02 14:00", "14:10", "01-02 14:00:00 CET", "01-02 14:10:59 CET"),
        ("01-04 15:00", "14:00", "2027-01-02 14:10", "01-02 14:00:00 CET", "01-02 14:10:59 CET"),
        ("01-04 15:00", "2027-01-02t14:00:00.5z", "2027-01-02 14:10 UTC", "01-02 15:00:00 CET", "01-02 15:10:59 CET"),
        ("03-29 09:00", "2027-03-28", "2027-03-28", "03-28 00:00:00 CET", "03-28 23:59:59 CEST"),
        ("03-28 09:00", "14:00", "02:30", "03-27 14:00:00 CET", "03-28 03:30:59 CEST"),
        ("10-31 09:00", "02:10", "02:20", "10-31 02:10:00 CEST", "10-31 02:20:59 CET"),
    ],
)
def test_a_range_is_resolved_in_local_time(now, since, until, start, end):
    assert resolve(f"2027-{now}", since, until) == f"from 2027-{start} to 2027-{end}"


def test_following_ends_at_a_later_time_of_the_same_day():
    assert resolve("2027-01-04 14:00", None, "18:00", follow=True).endswith("to 2027-01-04 18:00:59 CET")


@pytest.mark.parametrize(
    ("since", "until", "problem"),
    [
        ("14:10", "14:00", "must be later than --since"),
        ("1h", "2h", "must be later than --since"),
        ("2027-01-05", None, "is in the future"),
        *((text, None, "is not a duration or a time") for text in ("24:00", "2pm", "-1h", "2027-02-30", "9999-12-31")),
    ],
)
def test_an_impossible_range_is_rejected(since, until, problem):
    with pytest.raises(click.UsageError, match=problem):
        resolve("2027-01-04 15:00", since, until)


def test_the_range_is_sent_and_named_on_stderr(coordinator):
    confirmation = ReadLogsResponse(until_ms=1)
    coordinator.answer(rpc_catalog.READ_LOGS, [confirmation, START, chunk("web-a", 5, b"one\n"), END])
    result = run(coordinator, "workload", "logs", "web", "--since", "2026-01-01 01:00", "--until", "01:04")
    assert result.stdout == "[web-a] one\n"
    assert result.stderr == "showing logs from 2026-01-01 01:00:00 CET to 2026-01-01 01:04:59 CET\n"
    (request,) = asked(coordinator, rpc_catalog.READ_LOGS)
    assert (request.since_ms, request.until_ms, request.history) == (1_767_225_600_000, 1_767_225_900_000, True)


def test_the_range_says_that_timestamps_are_in_utc(coordinator):
    coordinator.answer(rpc_catalog.READ_LOGS, [START, chunk("web-a", 5, b"one\n"), END])
    result = run(coordinator, "workload", "logs", "web", "--since", "2026-01-01 01:00", "--timestamps")
    assert result.stderr.endswith("; the timestamps are in UTC\n")
