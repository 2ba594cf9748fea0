"""Concurrent calls keep their order, their errors and the caller's cancel scope."""

import threading

import pytest

from cloudless.client.transport import cancellation
from cloudless.client.transport.concurrency import CONCURRENT_CALLS_MAX, map_concurrently, start_in_thread
from tests.waiting import DEADLINE_S, NEVER_S


def test_calls_overlap_and_return_in_order():
    barrier = threading.Barrier(CONCURRENT_CALLS_MAX)

    def double(number):
        barrier.wait(DEADLINE_S)
        return 2 * number

    numbers = range(2 * CONCURRENT_CALLS_MAX)
    assert map_concurrently(double, numbers) == [2 * number for number in numbers]


def test_the_error_of_the_first_failed_item_is_raised():
    with pytest.raises(KeyError, match="b"):
        map_concurrently({"a": 1}.__getitem__, "abc")


def test_canceling_the_scope_aborts_a_started_call():
    scope = cancellation.CancelScope()
    with scope.activate():
        future = start_in_thread(cancellation.sleep, NEVER_S)
    scope.cancel()
    with pytest.raises(cancellation.Canceled):
        future.result(DEADLINE_S)
