"""Generate the metrics reference page from the metric declarations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.observability.metric_definition import MetricDefinition, MetricKind
from cloudless.observability.metrics import AGENT, AGENT_PREFIX, COORDINATOR, COORDINATOR_PREFIX

_INTRO = """# Metrics

Coordinators and agents expose metrics in the Prometheus format at these endpoints:

| Process | Endpoint | Metric names |
|---|---|---|
| Coordinator | Scrape `/metrics` on port 9090 (7382 with free ports) or on the HTTP port. | `cloudless_coordinator_…` |
| etcd member | Scrape `/metrics/etcd` on the same ports as for the coordinator. | `etcd_…` and other etcd metrics |
| Agent | Scrape `/metrics` on port 9092. | `cloudless_agent_…` |

To change the metrics port of a coordinator or an agent, set `CLOUDLESS_METRICS_ADDR`.

If TLS is enabled, Prometheus needs a client certificate that the cluster issued. See
`compose/prometheus/prometheus.yml` for an example configuration. The alerting rules are in `compose/prometheus/rules/`,
and `docs/runbooks/` explains how to respond to each alert.

Every metric appears in the first scrape, with one series for each label value that this page lists. Counters reset when
their process restarts.

Some metrics are reported only by the leading coordinator. On the other coordinators, the value of these metrics is 0.

The `process_…` and `python_…` metrics come from the prometheus-client library.
"""


def render_metrics_reference() -> str:
    """Return the text of docs/reference/metrics.md."""
    return "\n".join(
        [
            _INTRO,
            *_format_table("Coordinators", COORDINATOR_PREFIX, COORDINATOR),
            *_format_table("Agents", AGENT_PREFIX, AGENT),
        ]
    )


def _format_table(title: str, prefix: str, declared: Sequence[MetricDefinition]) -> Iterator[str]:
    yield f"## {title}\n"
    bare = ", ".join(f"`{metric.name}`" for metric in declared if metric.bare)
    yield f"All metric names start with `{prefix}`{', except for ' + bare if bare else ''}.\n"
    yield "| Name | Type | Labels | Description |"
    yield "|---|---|---|---|"
    for metric in declared:
        yield (
            f"| `{metric.full_name('')}` | {metric.kind.value} | {_format_labels(metric)} | "
            f"{_format_description(metric)} |"
        )
    yield ""


def _format_labels(metric: MetricDefinition) -> str:
    if not metric.labels:
        return ""
    names = ", ".join(f"`{label}`" for label in metric.labels)
    if not metric.values:
        return f"{names} ({metric.bound})"
    values = ", ".join(f"`{value}`" for value in metric.values)
    return f"{names} (possible values: {values})"


def _format_description(metric: MetricDefinition) -> str:
    """Return a metric's description as complete sentences. Most declarations start with a noun phrase."""
    text = metric.meaning
    if not text.startswith("The value is"):
        text = f"This {metric.kind.value} tracks {text[:1].lower()}{text[1:]}"
    if metric.kind is not MetricKind.HISTOGRAM:
        return text
    unit = " seconds" if metric.name.endswith("_seconds") else ""
    return f"{text} The histogram buckets range from {metric.buckets[0]:g} to {metric.buckets[-1]:g}{unit}."
