"""Which progress lines a waiting command prints."""

import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.cli.output.progress import Progress
from cloudless.cli.output.terminal import guard_terminal
from cloudless.client.operations import polling
from cloudless.client.operations.wait_reporter import FailureReason
from cloudless.client.progress import report_step, reporting_to, select_public_events
from cloudless.errors import Conflict, Unavailable

ERASE = "\r\x1b[K"
TRANSFER = [f"fetching image shop: {done} of 462 MB" for done in range(0, 400, 5)]


@pytest.fixture
def wait(monkeypatch, capsys):
    """Return a function that waits with one reason or error per second, and returns the printed text."""
    clock = SimpleNamespace(now_s=0)
    clock.monotonic = lambda: clock.now_s
    monkeypatch.setattr(polling, "time", clock)
    monkeypatch.setattr(polling.cancellation, "sleep", lambda _: None)

    def run(reasons, *, verbose=False):
        remaining = iter(reasons)

        def poll():
            clock.now_s += 1
            reason = next(remaining, None)
            if isinstance(reason, Exception):
                raise reason
            return reason is None, None, reason

        with reporting_to(Progress(verbose=verbose).print_event):
            polling.wait_for(poll, 1000, "running")
        return capsys.readouterr().err

    return run


def use_terminal(monkeypatch, columns=80):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr("click.utils.should_strip_ansi", lambda *_: False)
    monkeypatch.setenv("COLUMNS", str(columns))


def test_verbose_limits_the_progress_of_a_transfer_but_prints_other_changes(wait):
    assert wait([*TRANSFER[:40], "0 of 2 ready", "1 of 2 ready"], verbose=True).splitlines() == [
        "waiting: fetching image shop: 0 of 462 MB",
        "waiting: fetching image shop: 150 of 462 MB",
        "waiting: 0 of 2 ready",
        "waiting: 1 of 2 ready",
    ]


def test_a_log_omits_ordinary_transitions(wait):
    assert wait(["starting"] * 10 + ["0 of 2 ready"] * 10 + ["1 of 2 ready"] * 10) == ""


def test_a_log_shows_a_lasting_reason_once_while_another_service_advances(wait):
    reasons = [{"db": "no node has space", "web": f"{second // 10} of 5 ready"} for second in range(50)]
    assert wait(reasons) == "waiting: db: no node has space\n"


def test_a_log_shows_a_long_transfer_once_a_minute(wait):
    assert wait(TRANSFER).splitlines() == [f"waiting: {TRANSFER[15]}", f"waiting: {TRANSFER[75]}"]


def test_a_log_shows_a_reason_that_keeps_changing_once_a_minute(wait):
    assert wait(f"attempt {number}" for number in range(130)) == "waiting: attempt 60\nwaiting: attempt 120\n"


@pytest.mark.parametrize("failure", [FailureReason("it failed"), Unavailable("it failed")])
def test_a_log_shows_a_failure_immediately(wait, failure):
    assert wait(["starting", failure, failure, "starting"]) == "waiting: it failed\n"


def test_a_terminal_shows_all_current_reasons_in_one_line_and_erases_it(wait, monkeypatch):
    use_terminal(monkeypatch)
    both = {"db": "starting", "web": "after db"}
    lines = wait([both, both | {"db": "loading"}, *[{"web": "starting"}] * 20]).split(ERASE)
    assert lines[1:] == [
        "waiting: db: starting; web: after db",
        "waiting: db: loading; web: after db",
        "waiting: web: starting",
        "",
    ]


def test_a_narrow_terminal_prints_a_lasting_reason_in_full(wait, monkeypatch):
    use_terminal(monkeypatch, columns=20)
    assert "waiting: no node has enough memory\n" in wait(["no node has enough memory"] * 20)


def test_a_failed_step_is_one_line_with_its_last_reason(capsys):
    poll = Mock(side_effect=[(False, None, "uploading"), Conflict("deleted")])
    with pytest.raises(Conflict), reporting_to(Progress().print_event), report_step("backup"):
        polling.wait_for(poll, 100, "stored")
    assert capsys.readouterr().err == "  ✗ backup (uploading)\n"


def test_other_output_erases_the_progress_line_first(capsys):
    with guard_terminal():
        sys.stderr.write(f"{ERASE}waiting: starting")
        sys.stdout.write("first\n")
        sys.stdout.write("second\n")
    assert capsys.readouterr() == ("first\nsecond\n", f"{ERASE}waiting: starting{ERASE}")


def test_the_reason_of_a_service_is_repeated_only_if_it_returns_and_persists(monkeypatch):
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=iter((0, 1, 2, 3, 4, 40, 80)).__next__))
    monkeypatch.setattr(polling.cancellation, "sleep", lambda _: None)
    both, web = {"web": "1 of 1 ready", "db": "starting"}, {"web": "1 of 1 ready"}
    polls = ((not reasons, None, reasons) for reasons in (both, both | {"web": "loading"}, both, web, web, web, {}))
    events = []
    with reporting_to(select_public_events(events.append)):
        polling.wait_for(polls.__next__, 100, "running")
    assert [event.message for event in events] == [
        "web: 1 of 1 ready; db: starting",
        "web: loading",
        "web: 1 of 1 ready",
    ]


def test_the_reason_is_reported_again_after_an_outage():
    pending, outage = (False, None, "0 of 1 ready"), Unavailable("no coordinator")
    events = []
    with reporting_to(select_public_events(events.append)):
        polling.wait_for(Mock(side_effect=[pending, outage, outage, pending, (True, None, "")]), 100, "running")
    assert [event.message for event in events] == ["0 of 1 ready", "no coordinator", "0 of 1 ready"]
