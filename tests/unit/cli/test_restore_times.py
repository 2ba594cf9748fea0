"""`--at` is UTC, and a time without a zone never selects the wrong hour unnoticed."""

import time
from datetime import datetime

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import answer, restoring
from tests.unit.cli.volume_backups_fixtures import coordinator as coordinator
from tests.unit.cli.volume_backups_fixtures import run as run
from tests.unit.cli.volume_backups_fixtures import terminal as terminal

BERLIN, LONDON = "CET-1CEST,M3.5.0,M10.5.0/3", "GMT0BST,M3.5.0/1,M10.5.0"


@pytest.fixture(autouse=True)
def zone(request, coordinator):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()])
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", getattr(request, "param", BERLIN))
        time.tzset()
        yield
    time.tzset()


def list_times(coordinator, method=rpc.RESTORE_VOLUME_BACKUP):
    return [request.at_ms for request in sent(coordinator, method)]


def to_last_ms(second):
    return int(datetime.fromisoformat(f"{second}Z").timestamp()) * 1000 + 999


@pytest.mark.parametrize(
    ("text", "utc", "local"),
    [
        ("2026-03-01 14:05", "2026-03-01T14:05Z", "2026-03-01T14:05+01:00"),
        ("2026-07-01 14:05:30.5", "2026-07-01T14:05:30.500000Z", "2026-07-01T14:05:30.500000+02:00"),
        ("2026-03-01", "2026-03-01T23:59:59Z", "2026-03-01T23:59:59+01:00"),
    ],
)
@pytest.mark.parametrize("flags", ["-y", "-y --as data"])
def test_an_unattended_restore_in_place_requires_a_zone(coordinator, run, text, utc, local, flags):
    result = run(f"backup restore data --at '{text}' {flags} --no-wait")
    assert (result.exit_code, coordinator.requests) == (5, [])
    for spelling in (utc, local):
        assert f"`--at {spelling}`" in result.stderr
        assert run(f"backup restore data --at {spelling} {flags} --no-wait").exit_code == 0
    assert run(f"backup restore data --at '{text}' --dry-run").exit_code == 0
    in_utc, in_local_time, without_zone = list_times(coordinator)
    assert in_local_time < in_utc == without_zone


@pytest.mark.parametrize(
    ("line", "method"),
    [
        ("backup restore data --as copy --no-wait", rpc.RESTORE_VOLUME_BACKUP),
        ("backup files data", rpc.LIST_BACKUP_FILES),
        ("volume clone data copy", rpc.CLONE_VOLUME),
    ],
)
def test_other_unattended_commands_use_utc_and_print_both_times(coordinator, run, monkeypatch, line, method):
    answer(coordinator, rpc.LIST_VOLUMES)
    result = run(f"{line} --at '2026-03-01 14:05'")
    assert "2026-03-01 14:05:59 UTC, which is 2026-03-01 15:05:59 CET" in result.stderr
    assert list_times(coordinator, method) == [to_last_ms("2026-03-01 14:05:59")]


@pytest.mark.parametrize(
    ("text", "number", "expected"),
    [
        ("2026-03-01 14:05", 1, "2026-03-01 14:05:59"),
        ("2026-03-01 14:05", 2, "2026-03-01 13:05:59"),
        ("2026-10-25 02:30", 2, "2026-10-25 00:30:59"),
        ("2026-10-25 02:30", 3, "2026-10-25 01:30:59"),
    ],
)
@pytest.mark.usefixtures("terminal")
def test_a_terminal_asks_even_with_yes(coordinator, run, text, number, expected):
    result = run(f"backup restore data --at '{text}' -y --no-wait", f"\n{number}\n")
    assert result.stderr.count("Which time do you mean?") == 1
    assert list_times(coordinator) == [to_last_ms(expected)]


@pytest.mark.parametrize("zone", [LONDON], indirect=True)
@pytest.mark.parametrize(
    ("text", "exit_code"), [("2026-01-10 14:05", 0), ("2026-07-10 14:05", 5), ("2026-07-10 14:05 UTC", 0), ("2h", 0)]
)
def test_only_the_offset_at_the_selected_time_counts(run, text, exit_code):
    assert run(f"backup restore data --at '{text}' -y --no-wait").exit_code == exit_code
