"""Maintenance is listed as a warning, raises no outage, and is notified once after an hour."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import MaintenanceRecord, MaintenanceSwitch
from cloudless.core.model.network.service_fault import APPLICATION_ERROR
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.doctor.rule_runner import has_trouble
from cloudless.core.monitoring.notifications.planner import NotificationPlanner
from cloudless.core.monitoring.problem_groups.arrangement import arrange_problems
from cloudless.core.monitoring.problems.catalog import degrades_health
from cloudless.core.network.maintenance.digest import digest_services
from cloudless.core.network.map.service_map_entry_builder import derive_service
from tests.unit.core.monitoring.notifications.planner_fixtures import Destination
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, LISTENING, build_site, find, report
from tests.unit.core.monitoring.problems.shop import HOSTS


def switch_on(shop, applied_on=HOSTS, **fields):
    switch = MaintenanceSwitch(since_ms=shop.now_ms, **fields)
    shop.cluster.put(keys.maintenance("shop"), MaintenanceRecord(namespace="shop", switches=(switch,)))
    digest = digest_services([derive_service(shop.view, "shop", "web").service])
    for host in applied_on:
        shop.update_node(host, network=replace(LISTENING, maintenance_digest=digest))


def test_the_warning_names_the_site_and_the_command_and_does_not_degrade_the_cluster():
    shop = build_site()
    switch_on(shop, ["h1", "h2"], workload="web", message="Run `rm`", allow_from=("192.0.2.7/32",))
    problem = find(shop)
    assert problem.message == (
        "workload shop/web is in maintenance, so visitors of shop.test see the maintenance page, except for "
        "192.0.2.7/32; the proxy on h3 has not applied the latest change yet"
    )
    assert problem.fix == "To end the maintenance, run `cloudless ingress maintenance off shop/web`."
    assert (problem.namespace, problem.workloads) == ("shop", ("shop/web",))
    assert not degrades_health(problem)
    assert not has_trouble(merge_problems([problem], []))
    assert find(shop, "blog") is None


def test_failing_requests_are_not_reported_during_maintenance():
    shop = build_site()
    report(shop, "h1", APPLICATION_ERROR, route=HOST, status=500)
    assert find(shop).kind == "route-failing"
    switch_on(shop, [])
    assert find(shop).kind == "site-maintenance"


def test_a_failed_task_is_still_reported_but_not_as_a_site_that_is_down():
    shop = build_site()
    switch_on(shop)
    shop.cut_power("h3")
    shop.now_ms += 600_000
    problems = arrange_problems(shop.view, list(shop.problems().values()), shop.now_ms)
    assert [problem.subject for problem in problems if problem.severity == "critical"] == ["shop/web"]
    assert not [problem.headline for problem in problems if "is down" in problem.headline]


def test_one_reminder_is_sent_after_an_hour_even_if_the_leader_changes():
    shop, destination = build_site(), Destination()
    switch_on(shop)

    def run(minutes):
        titles = []
        for _ in range(minutes):
            titles += destination.run(60, find(shop), step_s=20)
            shop.now_ms += 60_000
        return titles

    assert run(59) == []
    destination.planner = NotificationPlanner()
    assert run(1) == []
    (title,) = run(2)
    assert title.startswith("Warning: project shop is in maintenance")
    assert "cloudless ingress maintenance off shop" in destination.messages[0].body
    destination.planner = NotificationPlanner()
    assert run(10) == []
    assert destination.run(86_400, find(shop), step_s=600) == []
    assert destination.run(120)[0].startswith("Resolved: project shop is in maintenance")


def test_a_short_maintenance_sends_nothing():
    shop, destination = build_site(), Destination()
    switch_on(shop)
    assert destination.run(1800, find(shop), step_s=30) + destination.run(600, step_s=30) == []
