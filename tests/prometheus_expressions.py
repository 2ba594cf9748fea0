"""What the dashboards and rules of `compose/` ask of Prometheus, what of it may have no data, with the reason, and what
of it is ours to serve.
"""

from __future__ import annotations

import json
import re

import yaml

from cloudless.observability.metric_definition import MetricDefinition, MetricKind
from cloudless.observability.metrics import AGENT, AGENT_PREFIX, COORDINATOR, COORDINATOR_PREFIX
from tests.prometheus_tools import DASHBOARDS, RULES

_SUFFIXES = {MetricKind.HISTOGRAM: ("_bucket", "_sum", "_count")}
_OURS = r"\b(?:cloudless_(?:coordinator|agent)|raft)_\w+"

# selector or expression                                          why it has no data in a healthy cluster
EMPTY = {
    'cloudless_coordinator_member_healthy{role="learner"}': "nobody joins",
    "cloudless_coordinator_route_certificate_expiry_timestamp_seconds": "there is no route",
}
HOLDS_AT_FIRST = {
    "CloudlessBackupOld": "the first backup is due ten minutes after a cluster began",
    "CloudlessTasksUnplaced": "the test asks for more than there is",
    "CloudlessCrashLoop": "the test runs what ends at once",
    "CloudlessWorkloadUnwell": "both",
    "CloudlessOutage": "these workloads have no ready replica",
    "CloudlessWarningPersists": "the test host can have warnings",
}
# The annotation asks when leadership changed, and it did not: nothing is what it should say.
QUIET = ("sum(changes(cloudless_coordinator_is_leader[30s])) > 0",)


def served() -> dict[str, MetricDefinition]:
    """Return what every series of ours belongs to, by its name."""
    return {
        f"{one.full_name(prefix)}{suffix}": one
        for prefix, declared in ((COORDINATOR_PREFIX, COORDINATOR), (AGENT_PREFIX, AGENT))
        for one in declared
        for suffix in _SUFFIXES.get(one.kind, ("",))
    }


def named_in(text: str) -> set[str]:
    """Return the names in a text that are ours, or look like it."""
    return set(re.findall(_OURS, text))


def dashboard_expressions(source: str = "prometheus") -> set[str]:
    """Return what the dashboards ask a kind of source for, as Grafana does with all instances chosen."""
    found: set[str] = set()
    for file in DASHBOARDS.glob("*.json"):
        dashboard = json.loads(file.read_text(encoding="utf-8"))
        targets = [target for panel in dashboard["panels"] for target in panel.get("targets", ())]
        targets += [one for one in dashboard["annotations"]["list"] if "expr" in one]
        (instance,) = dashboard["templating"]["list"]
        found |= {
            target["expr"].replace("$__rate_interval", "30s").replace("$instance", instance["allValue"])
            for target in targets
            if target["datasource"]["type"] == source
        }
    return found


def rules() -> dict[str, str]:
    document = yaml.safe_load(RULES.read_text(encoding="utf-8"))
    return {rule["alert"]: rule["expr"] for group in document["groups"] for rule in group["rules"]}


def selectors_of(expression: str) -> set[str]:
    """Return what an expression reads: the names of series with their matchers, without ranges and functions."""
    named = re.findall(
        rf"(?:{_OURS}|\b(?:etcd_disk|etcd_server)_\w+|\bup)(?:\{{[^}}]*\}})?|\{{__name__[^}}]*\}}", expression
    )
    return set(named)
