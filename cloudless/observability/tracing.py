"""The tracing API, which does nothing unless a tracer is installed.

While tracing is disabled, starting a span costs one function call that returns a shared no-op object. `start_tracing`
installs a tracer. It is defined in `otlp`, which is imported only if tracing is enabled. A trace continues in another
process through its W3C trace context, which is sent with an RPC or stored in the record that triggers the work.

The trace of an update covers the first start of each task that is scheduled within ten minutes. It continues across a
leader change, and ends with the next update::

    cloudless workload apply          CLI
    └ ApplyWorkload                   coordinator that received the request
      └ commit                        ends when the change is stored in etcd
        └ schedule                    leader; ends when the tasks are stored
          ├ journal                   agent; ends when the task is saved to disk
          ├ start task                agent
          │ ├ prepare                 ends when the image is available
          │ ├ network                 ends when DNS names and nftables rules are ready
          │ └ executor start          ends when the process or container is running
          └ report task               the agent's coordinator; ends when the report is stored

Leader failovers are traced regardless of the sampling ratio. Streaming calls are not traced.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from enum import Enum
from types import TracebackType
from typing import Protocol

Value = str | int | float | bool
Attributes = Mapping[str, Value]
NOTHING: Attributes = {}
TRACEPARENT_KEY = "traceparent"
NEW = "new"
"""A `parent` value that starts a new trace, even if there is a current trace."""
_TRACEPARENT = re.compile(r"(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})")


class SpanKind(Enum):
    """The kind of a span: internal work or an incoming call."""

    INTERNAL = "internal"
    SERVER = "server"


class Span:
    """A timed unit of work in a trace. This base class is a no-op span that discards all data.

    When it is used as a context manager, the span becomes the current span of the task and records any exception that
    leaves the block. `traceparent` is the context that links work in other processes to the span, or "" if the span is
    not recorded.
    """

    __slots__ = ()

    @property
    def traceparent(self) -> str:
        return ""

    def set(self, attributes: Attributes) -> None:
        """Set attributes on the span."""

    def end(self, end_ns: int | None = None) -> None:
        """Record the end time of the operation that this span measures. The end time is `end_ns` if it is given, and
        the current time otherwise. Do not call this if the span is a context manager.
        """

    def __enter__(self) -> Span:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        return None


class Tracer(Protocol):
    """The interface of the tracing backend that is installed while tracing is enabled."""

    @property
    def dropped_total(self) -> int: ...

    @property
    def exported_total(self) -> int: ...

    def start(
        self,
        name: str,
        *,
        parent: str = "",
        kind: SpanKind = SpanKind.INTERNAL,
        start_ns: int | None = None,
        always: bool = False,
        attributes: Attributes,
    ) -> Span: ...

    def current_traceparent(self) -> str: ...

    def shutdown(self, timeout_s: float) -> None: ...


NO_SPAN = Span()
_tracer: Tracer | None = None


def set_tracer(tracer: Tracer | None) -> None:
    """Install a tracer, or disable tracing if `tracer` is None."""
    global _tracer
    _tracer = tracer


def is_enabled() -> bool:
    return _tracer is not None


def now_ns() -> int | None:
    """Return the current wall-clock time in nanoseconds, or None if tracing is disabled. Use the value as the start
    time of a span that you create later.
    """
    return time.time_ns() if _tracer is not None else None


def span(
    name: str,
    attributes: Attributes = NOTHING,
    *,
    parent: str = "",
    kind: SpanKind = SpanKind.INTERNAL,
    start_ns: int | None = None,
    always: bool = False,
) -> Span:
    """Start and return a tracing span called `name`, or return a no-op span if tracing is disabled.

    The span belongs to the trace of `parent`. If `parent` is empty or invalid, the span belongs to the current trace,
    or to a new trace if there is none. A new trace is sampled at the configured ratio. Set `always` for work that is
    too rare and too important to miss. `start_ns` is the wall-clock start time if the work started earlier.
    """
    if _tracer is None:
        return NO_SPAN
    return _tracer.start(name, parent=parent, kind=kind, start_ns=start_ns, always=always, attributes=attributes)


def call_span(system: str, name: str, traceparent: str) -> Span:
    """Start a server span for an incoming RPC. The span continues the caller's trace if there is one. The method name
    has the form `package.Service/Method`.
    """
    service, _, method = name.rpartition("/")
    attributes = {"rpc.system": system, "rpc.service": service, "rpc.method": method}
    return span(method, attributes, parent=traceparent, kind=SpanKind.SERVER)


def continue_trace(
    traceparent: str, name: str, attributes: Attributes = NOTHING, *, start_ns: int | None = None
) -> Span:
    """Start a span that continues a trace whose context was saved in a store record.

    Returns a no-op span if `traceparent` is empty, invalid or not sampled.
    """
    if _tracer is None or not traceparent or not is_sampled(traceparent):
        return NO_SPAN
    return _tracer.start(name, parent=traceparent, start_ns=start_ns, attributes=attributes)


def child(name: str, attributes: Attributes = NOTHING) -> Span:
    """Start a child of the current span, or return a no-op span if there is no current trace."""
    if _tracer is None or not (parent := _tracer.current_traceparent()) or not is_sampled(parent):
        return NO_SPAN
    return _tracer.start(name, attributes=attributes)


def current_traceparent() -> str:
    """Return the W3C trace context of the current span, or "" if the span is not sampled.

    The result is meant to be stored in a record.
    """
    if _tracer is None:
        return ""
    context = _tracer.current_traceparent()
    return context if is_sampled(context) else ""


def metadata() -> tuple[tuple[str, str], ...] | None:
    """Return the gRPC metadata that propagates the current trace context to the server. The context includes the
    sampling decision.
    """
    if _tracer is None:
        return None
    context = _tracer.current_traceparent()
    return ((TRACEPARENT_KEY, context),) if context else None


def current_ids() -> tuple[str, str]:
    """Return the current trace ID and span ID for a log line, or empty strings if there is no current trace."""
    if _tracer is None or not (context := _tracer.current_traceparent()):
        return "", ""
    return context[3:35], context[36:52]


def trace_id_of(traceparent: str) -> str:
    """Return the trace ID in `traceparent`, or "" if `traceparent` is empty or invalid."""
    return traceparent[3:35] if is_valid(traceparent) else ""


def is_valid(traceparent: str) -> bool:
    """Return whether `traceparent` is a valid W3C trace context."""
    return len(traceparent) == 55 and _TRACEPARENT.fullmatch(traceparent) is not None


def is_sampled(traceparent: str) -> bool:
    """Return whether `traceparent` is valid and has the sampled flag set."""
    return is_valid(traceparent) and bool(int(traceparent[-2:], 16) & 1)


def dropped_total() -> int:
    """Return the number of spans that this process has failed to export."""
    return _tracer.dropped_total if _tracer is not None else 0


def stop_tracing(timeout_s: float = 1.0) -> None:
    """Disable tracing, and wait up to `timeout_s` for the remaining spans to be exported."""
    tracer = _tracer
    set_tracer(None)
    if tracer is not None:
        tracer.shutdown(timeout_s)
