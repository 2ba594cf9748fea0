"""The setup that `test_log_history` shares with other test modules."""

import time

import pytest

from cloudless.rpc.v1.workload_pb2 import ReadLogsResponse

START, END = ReadLogsResponse(history_complete=False), ReadLogsResponse(history_complete=True)


def chunk(task_id, at_ms, data, slot=0):
    return ReadLogsResponse(task_id=task_id, stream="stdout", data=data, at_ms=at_ms, attempt=2, slot=slot)


@pytest.fixture
def berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()
