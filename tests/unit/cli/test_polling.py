"""Which progress lines a waiting command prints."""

from types import SimpleNamespace
from unittest.mock import Mock

from cloudless.cli.output.progress import Progress
from cloudless.client.operations import polling
from cloudless.client.progress import reporting_to
from cloudless.errors import Unavailable


def test_the_progress_of_a_transfer_is_rate_limited_but_other_changes_are_printed(monkeypatch, capsys):
    clock = SimpleNamespace(now_s=0)
    clock.monotonic = lambda: clock.now_s
    monkeypatch.setattr(polling, "time", clock)
    monkeypatch.setattr(polling.cancellation, "sleep", lambda _: None)
    transfer = [f"web: fetching image shop: {done} of 462 MB" for done in range(0, 400, 10)]
    reasons = iter([*transfer, "web: 0 of 2 ready", "web: 1 of 2 ready", ""])

    def poll():
        clock.now_s += 1
        reason = next(reasons)
        return not reason, None, reason

    with reporting_to(Progress().print_event):
        polling.wait_for(poll, 100, "running")
    assert capsys.readouterr().err.splitlines() == [
        "waiting: web: fetching image shop: 0 of 462 MB",
        "waiting: web: fetching image shop: 300 of 462 MB",
        "waiting: web: 0 of 2 ready",
        "waiting: web: 1 of 2 ready",
    ]


def test_the_reason_of_a_service_is_repeated_only_if_it_returns_and_persists(monkeypatch):
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=iter((0, 1, 2, 3, 4, 40, 80)).__next__))
    monkeypatch.setattr(polling.cancellation, "sleep", lambda _: None)
    both, web = {"web": "1 of 1 ready", "db": "starting"}, {"web": "1 of 1 ready"}
    polls = ((not reasons, None, reasons) for reasons in (both, both | {"web": "loading"}, both, web, web, web, {}))
    events = []
    with reporting_to(events.append):
        polling.wait_for(polls.__next__, 100, "running")
    assert [event.message for event in events] == [
        "web: 1 of 1 ready; db: starting",
        "web: loading",
        "web: 1 of 1 ready",
    ]


def test_the_reason_is_reported_again_after_an_outage():
    pending, outage = (False, None, "0 of 1 ready"), Unavailable("no coordinator")
    events = []
    with reporting_to(events.append):
        polling.wait_for(Mock(side_effect=[pending, outage, outage, pending, (True, None, "")]), 100, "running")
    assert [event.message for event in events] == ["0 of 1 ready", "no coordinator", "0 of 1 ready"]
