"""Data types for declaring metrics.

Each metric is declared once, and the documentation, the tests and the registry all use that declaration.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum


class MetricKind(Enum):
    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricDefinition:
    """The declaration of a metric.

    `name` excludes the process prefix and the `_total` suffix of a counter. If `bare` is true, no prefix is added.

    `values` lists all values of the metric's single label. Each value has a sample in every scrape, including the
    first. If the values cannot be listed, `labels` holds only the label names, and `bound` explains what limits the
    cardinality. `unknown` is the value to report until the real value is available.

    A `recorded` metric is updated on each event. All other metrics are read from the owning component at scrape time.
    Use `recorded` only if no component tracks the value already, because each event then costs a lookup and an
    addition.
    """

    name: str
    kind: MetricKind
    meaning: str
    labels: tuple[str, ...] = ()
    values: tuple[str, ...] = ()
    bound: str = ""
    buckets: tuple[float, ...] = ()
    unknown: float = 0.0
    recorded: bool = False
    bare: bool = False

    def full_name(self, prefix: str) -> str:
        """Return the metric's name with the given prefix added. For a histogram, return the base name."""
        name = self.name if self.bare else f"{prefix}{self.name}"
        return f"{name}_total" if self.kind is MetricKind.COUNTER else name


def gauge(
    name: str,
    meaning: str,
    *,
    label: str = "",
    values: tuple[str, ...] = (),
    bound: str = "",
    unknown: float = 0.0,
    bare: bool = False,
) -> MetricDefinition:
    """Return the definition of a Prometheus gauge, which is a metric whose value can increase and decrease. If `values`
    is empty, `label` may contain several space-separated label names.
    """
    labels = tuple(label.split())
    return MetricDefinition(
        name=name,
        kind=MetricKind.GAUGE,
        meaning=meaning,
        labels=labels,
        values=values,
        bound=bound,
        unknown=unknown,
        bare=bare,
    )


def counter(
    name: str, meaning: str, *, label: str = "", values: tuple[str, ...] = (), bound: str = "", recorded: bool = False
) -> MetricDefinition:
    """Return the definition of a Prometheus counter, which is a metric whose value only increases."""
    labels = tuple(label.split())
    return MetricDefinition(
        name=name,
        kind=MetricKind.COUNTER,
        meaning=meaning,
        labels=labels,
        values=values,
        bound=bound,
        recorded=recorded,
    )


def histogram(
    name: str,
    meaning: str,
    buckets: tuple[float, ...],
    *,
    label: str = "",
    values: tuple[str, ...] = (),
    bound: str = "",
    recorded: bool = True,
) -> MetricDefinition:
    """Return the definition of a Prometheus histogram, which counts observed values in buckets.

    `buckets` lists the upper bounds, excluding +Inf.
    """
    return MetricDefinition(
        name=name,
        kind=MetricKind.HISTOGRAM,
        meaning=meaning,
        labels=tuple(label.split()),
        values=values,
        buckets=buckets,
        bound=bound,
        recorded=recorded,
    )
