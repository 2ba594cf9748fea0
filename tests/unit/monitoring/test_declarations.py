"""Metrics: what is declared is served, with a value each, in names that Prometheus' own tool finds no fault with."""

from __future__ import annotations

import re

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cloudless.agent.coordinators.session import EndKind
from cloudless.agent.metrics_sampler import sample_routes
from cloudless.coordinator.api.grpc_services import SERVICES as SERVED
from cloudless.coordinator.state.cluster_state_replica import WatchReset
from cloudless.core.cluster.membership.member_status import MemberView, describe_health
from cloudless.core.network.requests.route_counts import RouteCounts
from cloudless.core.scheduling.queueing_hints import UNBLOCKED_BY
from cloudless.core.tasks.probes import ProbeAnswer
from cloudless.core.tasks.state_machine_types import ProbePurpose
from cloudless.observability import metrics
from cloudless.observability.metric_definition import MetricDefinition, MetricKind, counter, gauge, histogram
from cloudless.observability.metrics import AGENT, AGENT_PREFIX, COORDINATOR, COORDINATOR_PREFIX, OBSTACLES
from cloudless.observability.metrics_registry import Distribution, ProcessMetrics, Value, placeholder_sample
from cloudless.observability.request_metrics import RequestMetrics
from generators.reference.metrics import render_metrics_reference
from tests.architecture.tree import ROOT
from tests.prometheus_tools import promtool

BOTH = ((COORDINATOR_PREFIX, COORDINATOR), (AGENT_PREFIX, AGENT))
SERIES_MAX = 48


def serve(prefix: str, declared: tuple[MetricDefinition, ...], values: dict[str, Value]) -> ProcessMetrics:
    return ProcessMetrics(prefix, declared, lambda: {**placeholder_sample(declared), **values})


def samples(made: ProcessMetrics) -> dict[tuple[str, tuple[str, ...]], float]:
    """Return every sample by name and label values."""
    return {
        (sample.name, tuple(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(made.render())
        for sample in family.samples
    }


@pytest.mark.parametrize(("prefix", "declared"), BOTH)
def test_all_that_is_declared_is_served_from_the_first_scrape_on(
    prefix: str, declared: tuple[MetricDefinition, ...]
) -> None:
    served = samples(serve(prefix, declared, {}))
    for one in declared:
        names = [f"{one.full_name(prefix)}{'_count' if one.kind is MetricKind.HISTOGRAM else ''}"]
        for name in names:
            if one.values:
                assert all((name, (value,)) in served for value in one.values), name
            elif not one.labels:
                assert (name, ()) in served


@pytest.mark.parametrize(("prefix", "declared"), BOTH)
@pytest.mark.system
def test_promtool_finds_nothing_to_say(prefix: str, declared: tuple[MetricDefinition, ...]) -> None:
    values: dict[str, Value] = {
        one.name: {("x",) * len(one.labels): Distribution([1] * (len(one.buckets) + 1), 1) if one.buckets else 1.0}
        for one in declared
        if one.labels and not one.values
    }
    made = serve(prefix, declared, {name: value for name, value in values.items() if name != "requests"})
    if prefix == COORDINATOR_PREFIX:
        made.counter("requests", "cloudless.rpc.v1.NodeService/ListNodes", "ok")(1)
    done = promtool("check", "metrics", stdin=made.render())
    ours = [line for line in (done.stdout + done.stderr).splitlines() if line.startswith(("cloudless", "raft"))]
    assert not ours
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("one", [*COORDINATOR, *AGENT], ids=lambda one: one.name)
def test_labels_are_few_and_known(one: MetricDefinition) -> None:
    assert not one.values or len(one.labels) == 1
    assert bool(one.labels) == bool(one.values or one.bound), "say which values there are, or why they stay few"
    assert len(one.values) <= SERIES_MAX
    assert re.fullmatch(r"[a-z][a-z0-9_]*", one.name)


def test_no_name_is_declared_twice() -> None:
    for _, declared in BOTH:
        names = [one.name for one in declared]
        assert len(names) == len(set(names))


def test_declared_label_values_match_the_source_code() -> None:
    assert set(metrics.SESSION_ENDS) == {kind.value for kind in EndKind}
    refused = (path.read_text(encoding="utf-8") for path in (ROOT / "cloudless" / "agent").rglob("*.py"))
    assert set(metrics.REFUSALS) == set(re.findall(r'\bMessageRejected\(\s*"([a-z-]+)"', "".join(refused)))
    assert set(metrics.WATCH_RESETS) == {cause.value for cause in WatchReset}
    assert set(metrics.SERVICES) == {*(descriptor.name for descriptor in SERVED.values()), metrics.OTHER}
    answers = {f"{p.value}-{a.value}" for p in ProbePurpose for a in (ProbeAnswer.SUCCESS, ProbeAnswer.FAILURE)}
    assert set(metrics.PROBES) == answers


@pytest.mark.parametrize("learner", [True, False])
@pytest.mark.parametrize("started", [True, False])
@pytest.mark.parametrize("linked", [True, False])
@pytest.mark.parametrize("health_problem", ["", "slow"])
@pytest.mark.parametrize("lag", [None, 0, 5000])
def test_a_members_health_is_one_of_the_words(
    learner: bool, started: bool, linked: bool, health_problem: str, lag: int | None
) -> None:
    view = MemberView(1, "c1", (), learner=learner, started=started, linked=linked, health_problem=health_problem)
    assert describe_health(view, lag, 1000) in metrics.MEMBER_HEALTH


def test_a_metric_that_the_sample_forgets_fails_the_scrape() -> None:
    made = ProcessMetrics("x_", [gauge("a", "a"), gauge("b", "b")], lambda: {"a": 1.0})
    with pytest.raises(KeyError):
        made.render()


def test_a_value_that_is_not_listed_fails_the_scrape() -> None:
    made = ProcessMetrics("x_", [gauge("a", "a", label="state", values=("on",))], lambda: {"a": {"off": 1.0}})
    with pytest.raises(ValueError, match="off"):
        made.render()


def test_a_route_has_a_counter_and_a_histogram_until_it_is_removed() -> None:
    counts = RouteCounts()
    for status, response_ms in ((200, 20), (200, 12_000), (503, None), (999, None)):
        counts.record(status, response_ms)
    labels = ("shop", "shop.test/api", "web")
    values = sample_routes({("shop/web", "shop.test/api"): counts})
    made = serve(AGENT_PREFIX, AGENT, values)
    served = {(name.removeprefix(f"{AGENT_PREFIX}route_"), key): n for (name, key), n in samples(made).items()}
    assert [served["requests_total", (*labels[:2], status, "web")] for status in ("2xx", "4xx", "5xx")] == [2, 0, 2]
    bounds = ("0.01", "0.025", "10.0", "+Inf")
    assert [served["response_seconds_bucket", (bound, *labels)] for bound in bounds] == [0, 1, 1, 2]
    assert (served["response_seconds_sum", labels], served["response_seconds_count", labels]) == (12.02, 2)
    values.update(sample_routes({}))
    assert "shop.test" not in made.render()


def test_counters_and_histograms_are_counted_as_it_happens() -> None:
    declared = (
        counter("done", "done", label="how", values=("well", "badly"), recorded=True),
        histogram("took_seconds", "took", (0.1, 1.0)),
    )
    made = ProcessMetrics("x_", declared, dict)
    made.counter("done", "well")(2)
    made.observer("took_seconds")(0.5)
    served = samples(made)
    assert served["x_done_total", ("well",)] == 2
    assert served["x_done_total", ("badly",)] == 0
    assert served["x_took_seconds_bucket", ("0.1",)] == 0
    assert served["x_took_seconds_bucket", ("1.0",)] == 1
    assert served["x_took_seconds_sum", ()] == 0.5
    assert not [name for name, _ in served if name.endswith("_created") and name.startswith("x_")]


def test_a_stream_is_counted_and_not_timed() -> None:
    made = serve(COORDINATOR_PREFIX, COORDINATOR, {})
    told = RequestMetrics(made)
    told.observe("cloudless.rpc.v1.NodeService/ListNodes", "ok", 0.02)
    told.observe("cloudless.rpc.v1.AgentService/Session", "cancelled", None)
    told.observe("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", "ok", 0.02)
    served = samples(made)
    assert served["cloudless_coordinator_request_seconds_count", ("NodeService",)] == 1
    assert served["cloudless_coordinator_request_seconds_count", ("AgentService",)] == 0
    assert served["cloudless_coordinator_request_seconds_count", ("other",)] == 1
    key = "cloudless_coordinator_requests_total", ("cloudless.rpc.v1.AgentService/Session", "cancelled")
    assert served[key] == 1


@pytest.mark.parametrize(
    "name", ["cloudless_coordinator_is_leader", "raft_state", "raft_applied_index", "raft_commit_index"]
)
def test_what_operators_know_by_name_has_that_name(name: str) -> None:
    made = ProcessMetrics(COORDINATOR_PREFIX, COORDINATOR, lambda: placeholder_sample(COORDINATOR))
    assert (name, ()) in samples(made)


def test_the_manual_is_fresh() -> None:
    written = (ROOT / "docs" / "reference" / "metrics.md").read_text(encoding="utf-8")
    assert written == render_metrics_reference(), "write it anew: python -m generators.reference"


def test_every_obstacle_of_the_scheduler_has_its_series() -> None:
    assert set(OBSTACLES) == set(UNBLOCKED_BY)
