"""The doctor reports every slow route once, and shows its paths as text."""

from dataclasses import replace

import pytest

from cloudless.core.monitoring.doctor import Severity, diagnose
from cloudless.core.monitoring.doctor.facts import SlowRouteFacts
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.requests.path_times import PathTime
from tests.unit.core.monitoring.doctor.diagnosis_fixtures import PLANTED

ROUTE = SlowRouteFacts(route="shop.test", message="slow", fix="Fix it.", paths=(PathTime("/{a}\x1b[2J", 4, 32_000),))


def diagnose_route(route, problems=()):
    facts = PLANTED["responses-slow"]()
    return diagnose(replace(facts, cluster=replace(facts.cluster, slow_routes=(route,), problems=problems)))


@pytest.mark.parametrize(
    ("p50_ms", "responses", "severity"),
    [(8000, 5, Severity.WARNING), (8000, 1, Severity.NOTE), (90, 500, Severity.NOTE)],
)
def test_only_a_route_that_is_slow_for_most_visitors_is_a_warning(p50_ms, responses, severity):
    (finding,) = diagnose_route(replace(ROUTE, p50_ms=p50_ms, responses=responses))
    assert (finding.severity, finding.says, finding.cure) == (severity, "slow", "Fix it.")


def test_the_paths_are_added_to_the_finding_of_the_problem():
    problem = build_problem("route-slow", "shop/web", "has slowed down", "Fix it.")
    (finding,) = diagnose_route(replace(ROUTE, problem_id=problem.id), (problem,))
    assert (finding.code, finding.problem_id) == ("route-slow", problem.id)
    assert finding.evidence == ("32s in 4 requests for /{a}\\u001b[2J",)
