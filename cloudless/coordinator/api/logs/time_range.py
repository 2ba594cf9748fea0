"""Apply the absolute start and end times of a log request."""

from __future__ import annotations

import time

from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

_JUST_NOW_S = 0.001


def resolve_range(request: ReadLogsRequest) -> None:
    """Derive `since_s` from the start time, and stop following if the range has already ended."""
    if request.since_ms:
        request.since_s = max(_JUST_NOW_S, time.time() - request.since_ms / 1000)
    request.follow = is_following(request)


def is_following(request: ReadLogsRequest) -> bool:
    """Return whether output that is written now belongs to the response."""
    return request.follow and not 0 < request.until_ms < time.time() * 1000
