"""Prometheus metrics for the number and duration of API calls."""

from __future__ import annotations

from collections.abc import Callable

from cloudless.observability.metrics import OTHER, SERVICES
from cloudless.observability.metrics_registry import ProcessMetrics

_LONG_POLL_METHOD = "cloudless.rpc.v1.WorkloadService/GetRollout"


class RequestMetrics:
    """A recorder for API call metrics. Pass its `observe` method to the server.

    The counter for each method and outcome is looked up only once.
    """

    def __init__(self, metrics: ProcessMetrics) -> None:
        self._metrics = metrics
        self._counters: dict[tuple[str, str], Callable[[float], None]] = {}
        self._observers: dict[str, Callable[[float], None]] = {}

    def observe(self, method: str, outcome: str, took_s: float | None) -> None:
        """Record the outcome and duration of a completed API call. The method name has the form
        `package.Service/Method`.

        `outcome` is "ok" or an error code. `took_s` is None for a stream, because the caller determines its duration.
        The duration of a long poll is ignored for the same reason.
        """
        counter = self._counters.get((method, outcome))
        if counter is None:  # The cache stays small, because the API has a fixed set of methods and error codes.
            counter = self._counters[method, outcome] = self._metrics.counter("requests", method, outcome)
        counter(1)
        if took_s is not None and method != _LONG_POLL_METHOD:
            observer = self._observers.get(method)
            if observer is None:
                service = method.partition("/")[0].rpartition(".")[2]
                label = service if service in SERVICES else OTHER
                observer = self._observers[method] = self._metrics.observer("request_seconds", label)
            observer(took_s)
