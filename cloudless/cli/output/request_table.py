"""Format logged requests as aligned lines while they arrive.

The path is the last column, so a long one does not move the others. The heading is repeated when the layout changes.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Sequence

from cloudless.core.network.requests.request_filter import ID_PREFIX_MIN
from cloudless.core.text.durations import format_duration
from cloudless.rpc.v1.request_log_pb2 import RequestLine

_METHOD_WIDTH = len("OPTIONS")
"""A visitor chooses the method, so a longer one must not widen its column."""
_RIGHT_ALIGNED = ("DURATION", "HELD", "RESPONSE")
_UNEXPLAINED_MS = 1000
"""If this much of a duration is neither a hold nor the task's response time, the response time gets a column."""


class RequestTable:
    """`wide` adds the full ID and every optional column. `qualified` always shows the service with its namespace."""

    def __init__(self, *, wide: bool, qualified: bool) -> None:
        self._wide = wide
        self._qualified = qualified
        self._routes: set[tuple[str, str]] = set()
        self._has_clients = False
        self._has_delays = False
        self._widths = {"HELD": len("999ms"), "METHOD": _METHOD_WIDTH, "PATH": 0}
        self._fixed = frozenset(self._widths) - {"HELD"}
        self._heading = ""

    def format(self, requests: Sequence[RequestLine]) -> Iterator[str]:
        self._routes |= {(request.workload, request.route) for request in requests}
        self._has_clients = self._has_clients or any(request.client for request in requests)
        self._has_delays = self._has_delays or any(map(_has_unexplained_delay, requests))
        omitted = self._list_omitted_columns()
        rows = [self._build_row(request, omitted) for request in requests]
        for name, cell in itertools.chain.from_iterable(row.items() for row in rows):
            if name not in self._fixed:
                self._widths[name] = max(self._widths.get(name, 0), len(name), len(cell))
        for names, group in itertools.groupby(rows, key=tuple):
            if (heading := self._align({name: name for name in names})) != self._heading:
                self._heading = heading
                yield heading
            yield from map(self._align, group)

    def _list_omitted_columns(self) -> set[str]:
        services = {workload for workload, _ in self._routes}
        is_needed = {
            "SERVICE": self._qualified or len(services) > 1,
            "ROUTE": len(self._routes) > len(services),
            "CLIENT": self._has_clients,
            "RESPONSE": self._has_delays,
            "NODE": False,
        }
        return {name for name in is_needed if not (self._wide or is_needed[name])}

    def _build_row(self, request: RequestLine, omitted: set[str]) -> dict[str, str]:
        ended = time.localtime(request.time_ms // 1000)
        cells = {
            f"TIME ({ended.tm_zone})": time.strftime("%b %d %H:%M:%S", ended),
            "ID": request.id if self._wide else request.id[:ID_PREFIX_MIN],
            "STATUS": str(request.status or ""),
            "DURATION": _format_ms(request.duration_ms),
            "HELD": _format_ms(request.held_ms) if request.held_ms else "",
            "RESPONSE": _format_ms(request.response_ms) if request.HasField("response_ms") else "",
            "SERVICE": f"{request.namespace}/{request.workload}" if self._qualified else request.workload,
            "TASK": request.task_id,
            "CAUSE": request.cause,
            "NODE": request.node_id,
            "CLIENT": request.client,
            "ROUTE": request.route,
            "METHOD": request.method,
            "PATH": request.path,
        }
        return {name: _escape(cell) or "-" for name, cell in cells.items() if name not in omitted}

    def _align(self, row: dict[str, str]) -> str:
        return "  ".join(
            cell.rjust(self._widths[name]) if name in _RIGHT_ALIGNED else cell.ljust(self._widths[name])
            for name, cell in row.items()
        )


def _has_unexplained_delay(request: RequestLine) -> bool:
    remainder_ms = request.duration_ms - request.held_ms - request.response_ms
    return request.HasField("response_ms") and remainder_ms >= _UNEXPLAINED_MS


def _format_ms(duration_ms: float) -> str:
    return f"{duration_ms:.0f}ms" if round(duration_ms) < 1000 else format_duration(duration_ms / 1000)


def _escape(text: str) -> str:
    """Escape all invisible characters. Unlike other output, a request may not contain colors or direction marks."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else f"\\u{ord(char):04x}" for char in text)
