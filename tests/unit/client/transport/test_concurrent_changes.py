"""No concurrent change continues after an error or Ctrl-C, because the caller may then undo the changes."""

import threading
from concurrent.futures import Future

import pytest

from cloudless.client.transport import cancellation, concurrency
from cloudless.client.transport.concurrent_changes import change_concurrently
from cloudless.errors import Conflict
from tests.waiting import DEADLINE_S, NEVER_S


def test_an_error_is_raised_after_the_other_changes_have_ended(monkeypatch):
    is_waiting, stopped = threading.Event(), []
    wait = concurrency.wait

    def announce_wait(futures):
        is_waiting.set()
        wait(futures)

    def stop(service):
        if service == "web":
            raise Conflict("web was modified")
        is_waiting.wait(DEADLINE_S)
        cancellation.raise_if_canceled()
        stopped.append(service)

    monkeypatch.setattr(concurrency, "wait", announce_wait)
    with pytest.raises(Conflict, match="web was modified"):
        change_concurrently(stop, ["web", "worker"])
    assert stopped == ["worker"]


def test_an_interrupt_cancels_the_retries_of_a_change(monkeypatch):
    outcome = Future()

    def retry(service):
        try:
            cancellation.sleep(NEVER_S)
        except cancellation.Canceled:
            outcome.set_result(f"{service} canceled")

    def interrupt(futures):
        raise KeyboardInterrupt

    monkeypatch.setattr(concurrency, "wait", interrupt)
    with pytest.raises(KeyboardInterrupt):
        change_concurrently(retry, ["web"])
    assert outcome.result(DEADLINE_S) == "web canceled"
