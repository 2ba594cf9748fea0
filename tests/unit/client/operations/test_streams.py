"""Exec sessions, event watches and waits, against a scripted transport."""

import threading
import tracemalloc
from itertools import islice
from types import SimpleNamespace

import pytest

from cloudless.client.operations.monitoring.events import EventFeed
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.exec import INPUT_BYTES, execute_command, start_command
from cloudless.errors import HistoryUnavailable, Unavailable, WaitTimeout, outcome_of
from cloudless.rpc.v1.event_pb2 import ListEventsResponse, WatchResponse
from cloudless.rpc.v1.exec_pb2 import ExecTaskResponse
from cloudless.rpc.v1.identity_pb2 import WhoAmIResponse
from tests.waiting import DEADLINE_S

STARTED = ExecTaskResponse(started={})
LARGE_INPUT = b"x" * INPUT_BYTES * 100


def test_a_command_receives_more_input_than_the_queue_holds():
    def echo(method, open_requests):
        requests = open_requests()
        assert next(requests).start.stdin
        yield STARTED
        while not (request := next(requests)).end_of_input:
            yield ExecTaskResponse(output={"stream": "stdout", "data": request.input})
        yield ExecTaskResponse(output={"stream": "stderr", "data": b"done"})
        yield ExecTaskResponse(exit_code=3)

    result = execute_command(SimpleNamespace(duplex=echo), "t1", ["cat"], stdin=LARGE_INPUT)
    assert (result.exit_code, result.stdout == LARGE_INPUT, result.stderr) == (3, True, b"done")


def start_and_disconnect(method, open_requests):
    open_requests()
    yield STARTED


def test_a_lost_connection_is_not_reported_as_an_exit_code():
    with pytest.raises(Unavailable, match="connection was lost"):
        execute_command(SimpleNamespace(duplex=start_and_disconnect), "t1", ["true"])


def test_a_blocked_writer_returns_when_the_session_ends():
    with start_command(SimpleNamespace(duplex=start_and_disconnect), "t1", ["true"], stdin=True) as session:
        writer = threading.Thread(target=session.write_input, args=(LARGE_INPUT,), daemon=True)
        writer.start()
    writer.join(DEADLINE_S)
    assert not writer.is_alive()


def test_an_event_watch_yields_only_new_events_after_a_compaction():
    def list_events(*ids):
        return ListEventsResponse(events=[{"id": event_id} for event_id in ids])

    def watch(event_id):
        yield WatchResponse(changes=[{"record": {"event": {"id": event_id}}}])
        raise HistoryUnavailable("compacted")

    responses = iter([list_events("e2"), WhoAmIResponse(), list_events("e1", "e2", "e3", "e4")])
    watches = iter([watch("e3"), watch("e5")])
    feed = EventFeed(SimpleNamespace(call=lambda *_: next(responses), stream=lambda *_: next(watches)), limit=1)
    assert [event.id for event in (*feed.past, *islice(feed.watch(), 3))] == ["e2", "e3", "e4", "e5"]


@pytest.mark.extended
def test_a_long_event_watch_uses_bounded_memory_and_repeats_nothing_after_a_compaction():
    count = 20_000

    def watch():
        for number in range(count):
            yield WatchResponse(changes=[{"record": {"event": {"id": f"e{number:06}"}}}])
        raise HistoryUnavailable("compacted")

    relisted = ListEventsResponse(events=[{"id": f"e{number:06}"} for number in (5, count - 1, count)])
    responses = iter([ListEventsResponse(), WhoAmIResponse(), relisted])
    events = EventFeed(SimpleNamespace(call=lambda *_: next(responses), stream=lambda *_: watch())).watch()
    next(events)
    tracemalloc.start()
    try:
        assert sum(1 for _ in islice(events, count - 1)) == count - 1
        assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()
    assert next(events).id == f"e{count:06}"


def test_a_wait_that_times_out_raises_its_own_error_with_exit_code_3():
    with pytest.raises(WaitTimeout, match="still starting") as raised:
        wait_for(lambda: (False, None, "still starting"), 0, "running")
    assert (raised.value.code, outcome_of(type(raised.value)).exit_code) == ("wait-timeout", 3)
