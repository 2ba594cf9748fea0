"""The Prometheus registry that serves the metrics of one process.

::

    on each event   observer, counter ──────────────────► prometheus_client ─┐
    on a scrape     sample() ─► {name: value, or {label value: value}} ──────┴─► /metrics

The metrics are declared in `metrics`. A scrape fails if the sample omits a declared metric, which ensures that every
declared metric is actually set.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, NamedTuple

from prometheus_client import (
    CollectorRegistry,
    Counter,
    GCCollector,
    Histogram,
    PlatformCollector,
    ProcessCollector,
    disable_created_metrics,
    generate_latest,
)
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from cloudless.observability.metric_definition import MetricDefinition, MetricKind


class Distribution(NamedTuple):
    """The value of a histogram. `counts` is not cumulative, and ends with the count above the last bound."""

    counts: Sequence[float]
    total: float


Value = float | Mapping[str, float] | Mapping[tuple[str, ...], float] | Mapping[tuple[str, ...], Distribution]
"""A metric value: either a number, or a mapping from label values (or tuples of label values) to numbers or
distributions."""
Sample = Callable[[], Mapping[str, Value]]

# No cloudless query uses the `_created` series that would be added for each counter.
disable_created_metrics()  # type: ignore[no-untyped-call]


def placeholder_sample(declared: Sequence[MetricDefinition]) -> dict[str, Value]:
    """Return the placeholder metric values that a process reports until it has collected real values."""
    return {metric.name: {} if metric.labels else metric.unknown for metric in declared if not metric.recorded}


class ProcessMetrics:
    """The metrics of one process, consisting of the declared metrics and the standard Python and process metrics."""

    def __init__(self, prefix: str, declared: Sequence[MetricDefinition], sample: Sample) -> None:
        """Create a Prometheus registry that contains the given metrics. `sample` is called on every scrape, in the
        thread that renders the response.
        """
        self.registry = CollectorRegistry()
        for build in (ProcessCollector, PlatformCollector, GCCollector):
            build(registry=self.registry)
        self._histograms: dict[str, Histogram] = {}
        self._counters: dict[str, Counter] = {}
        for metric in declared:
            if metric.recorded:
                self._register(prefix, metric)
        self.registry.register(_SampleCollector(prefix, [metric for metric in declared if not metric.recorded], sample))

    def observer(self, name: str, *labels: str) -> Callable[[float], None]:
        """Return a function that records a value in a histogram. Keep the function to avoid repeated lookups."""
        histogram = self._histograms[name]
        return (histogram.labels(*labels) if labels else histogram).observe

    def counter(self, name: str, *labels: str) -> Callable[[float], None]:
        """Return a function that increments a counter."""
        counter = self._counters[name]
        return (counter.labels(*labels) if labels else counter).inc

    def render(self) -> str:
        """Return all metrics in Prometheus' text format."""
        return generate_latest(self.registry).decode()

    def _register(self, prefix: str, metric: MetricDefinition) -> None:
        """Create a Prometheus counter or histogram, and initialize a time series for each declared label value."""
        instrument: Histogram | Counter
        if metric.kind is MetricKind.HISTOGRAM:
            instrument = self._histograms[metric.name] = Histogram(
                metric.full_name(prefix), metric.meaning, metric.labels, buckets=metric.buckets, registry=self.registry
            )
        else:
            instrument = self._counters[metric.name] = Counter(
                metric.full_name(prefix), metric.meaning, metric.labels, registry=self.registry
            )
        for value in metric.values:
            instrument.labels(value)


class _SampleCollector(Collector):
    """A collector that reads metric values from `sample` on each scrape."""

    def __init__(self, prefix: str, declared: Sequence[MetricDefinition], sample: Sample) -> None:
        self._prefix = prefix
        self._declared = declared
        self._sample = sample

    def collect(self) -> Iterator[Family]:
        values = self._sample()
        for metric in self._declared:
            build = _build_histogram if metric.kind is MetricKind.HISTOGRAM else _build_family
            yield build(metric.full_name(self._prefix), metric, values[metric.name])

    def describe(self) -> Iterator[Family]:
        return iter(())


def _build_family(name: str, metric: MetricDefinition, value: Value) -> Family:
    build = CounterMetricFamily if metric.kind is MetricKind.COUNTER else GaugeMetricFamily
    family = build(name, metric.meaning, labels=metric.labels)
    for labels, number in _samples(metric, value):
        family.add_metric(labels, float(number))
    return family


def _build_histogram(name: str, metric: MetricDefinition, value: Value) -> Family:
    family = HistogramMetricFamily(name, metric.meaning, labels=metric.labels)
    bounds = [*map(floatToGoString, metric.buckets), "+Inf"]
    for labels, (counts, total) in _samples(metric, value):
        family.add_metric(labels, list(zip(bounds, accumulate(counts), strict=True)), total)
    return family


def _samples(metric: MetricDefinition, value: Value) -> Iterator[tuple[Sequence[str], Any]]:
    """Yield the label values and the current value of each series of a metric.

    Each declared label value is yielded exactly once.
    """
    if not isinstance(value, Mapping):
        yield (), value
        return
    series = {(key,) if isinstance(key, str) else key: number for key, number in value.items()}
    for label_value in metric.values:
        yield (label_value,), series.pop((label_value,), 0.0)
    if metric.values and series:
        raise ValueError(f"metric {metric.name} has undeclared label values: {sorted(series)}")
    yield from series.items()
