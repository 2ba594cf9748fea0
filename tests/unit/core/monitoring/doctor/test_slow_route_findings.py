"""The doctor reports every slow route once, and shows its paths as text."""

from dataclasses import replace

from cloudless.core.monitoring.doctor import Severity, diagnose
from cloudless.core.monitoring.doctor.facts import SlowRouteFacts
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.requests.path_times import PathTime
from tests.unit.core.monitoring.doctor.diagnosis_fixtures import PLANTED

ROUTE = SlowRouteFacts(route="shop.test", message="slow", fix="Fix it.", paths=(PathTime("/{a}\x1b[2J", 4, 32_000),))


def diagnose_route(route, problems=()):
    facts = PLANTED["responses-slow"]()
    return diagnose(replace(facts, cluster=replace(facts.cluster, slow_routes=(route,), problems=problems)))


def test_a_slow_route_without_a_problem_does_not_change_the_exit_code():
    (finding,) = diagnose_route(ROUTE)
    assert (finding.severity, finding.says, finding.cure) == (Severity.NOTE, "slow", "Fix it.")


def test_the_paths_are_added_to_the_finding_of_the_problem():
    problem = build_problem("route-slow", "shop/web", "has slowed down", "Fix it.")
    (finding,) = diagnose_route(replace(ROUTE, problem_id=problem.id), (problem,))
    assert (finding.code, finding.problem_id) == ("route-slow", problem.id)
    assert finding.evidence == ("32s in 4 requests for /{a}\\u001b[2J",)
