"""The progress bar of a transfer, and the timing summary of a deployment."""

import sys
from types import SimpleNamespace

from cloudless.cli.output.progress import Progress
from cloudless.client import progress
from cloudless.client.compose import stopwatch
from cloudless.client.operations.artifacts.layer_export import _PushProgress
from cloudless.client.progress import ProgressEvent, ProgressKind, TransferMeter


def test_a_transfer_reports_its_amount_and_rate_at_most_five_times_a_second(monkeypatch):
    clock, events = SimpleNamespace(monotonic=lambda: 0.0), []
    monkeypatch.setattr(progress, "time", clock)
    meter = TransferMeter("sending", 100_000_000, events.append)
    for now_s, meter.done_bytes in ((0.0, 0), (0.1, 1_000_000), (0.5, 4_000_000), (0.55, 11_000_000)):
        clock.monotonic = lambda now_s=now_s: now_s
        meter.report()
    assert [(event.message, event.fraction) for event in events] == [
        ("sending: 0.0 of 100.0 MB", 0.0),
        ("sending: 4.0 of 100.0 MB, 8.0 MB/s", 0.04),
        ("sending: 11.0 of 100.0 MB, 20.0 MB/s", 0.11),
    ]


def test_an_export_adds_up_the_layers_that_docker_pushes(monkeypatch):
    events = []
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=iter(range(9)).__next__))
    with progress.reporting_to(events.append):
        export = _PushProgress()
    for status, layer, detail in (
        ("Layer already exists", "base", {}),
        ("Pushing", "a", {"current": 2_000_000, "total": 8_000_000}),
        ("Pushing", "b", {"current": 2_000_000, "total": 1_900_000}),
        ("Pushed", "a", {}),
    ):
        export.apply({"status": status, "id": layer, "progressDetail": detail})
    assert [(event.message, event.fraction) for event in events] == [
        ("exporting: 2.0 of 8.0 MB, 2.0 MB/s", 0.25),
        ("exporting: 4.0 of 10.0 MB, 2.0 MB/s", 0.4),
        ("exporting: 10.0 of 10.0 MB, 3.3 MB/s", 1.0),
    ]


def test_a_terminal_shows_a_transfer_as_a_bar(capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "80")
    output = Progress()
    output.print_event(ProgressEvent(ProgressKind.STEP_STARTED, "push web"))
    output.print_event(ProgressEvent(ProgressKind.STEP_UPDATED, "3.0 of 10.0 MB, 5.0 MB/s", 0.3))
    assert capsys.readouterr().err.endswith("  [===       ] push web: 3.0 of 10.0 MB, 5.0 MB/s")


def test_the_summary_adds_up_each_phase_and_omits_short_phases(monkeypatch):
    times_s = iter((0.0, 0.2, 0.21, 1.0, 1.3, 1.3, 2.8, 3.0, 3.1, 3.2))
    monkeypatch.setattr(stopwatch, "time", SimpleNamespace(monotonic=lambda: next(times_s)))
    watch = stopwatch.Stopwatch()
    for phase in ("build", "push", "rollout", "push"):
        with watch.measure(phase):
            pass
    assert watch.summarize() == "finished in 3.2 s (push 0.4 s, rollout 1.5 s, other 1.3 s)"


def test_a_small_transfer_is_reported_in_kilobytes():
    events = []
    TransferMeter("sending", 2_500, events.append).report()
    assert [event.message for event in events] == ["sending: 0.0 of 2.5 kB"]
