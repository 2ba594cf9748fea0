"""Each rule and each grace period of the route detector decides one of these cases."""

from itertools import groupby

import pytest

from cloudless.core.model.network.service_fault import REFUSED, UNREACHABLE
from cloudless.core.network.route_health.evidence import ProbeResult
from tests.unit.core.network.route_health.simulated_site import PAGES, Site, working_site

ERROR = ProbeResult("application-error", 500)


def update(site, responses, after_s=5):
    site.now_s += after_s
    site.detector.update(responses, site.tasks, site.now_s, site.now_s * 1000)


def restart_agent(site):
    outage = site.detector.outage
    site.detector = Site().detector
    site.detector.restore(outage, site.now_s)


def site_with_failed_pages():
    site = working_site()
    site.fail("/a", "/b")
    site.run(60, PAGES)
    assert site.fault
    return site


@pytest.mark.parametrize(
    ("responses", "after_s", "is_probed"),
    [
        ({("/", 200): 1}, 44, False),
        ({("/", 200): 1}, 45, True),
        ({("/a", 200): 1}, 45, False),
        ({("/", 404): 1}, 25, True),
        ({("/", 500): 1, ("/a", 200): 100}, 25, True),
        ({("/a", 500): 1}, 24, False),
        ({("/a", 500): 1, ("", 200): 100}, 25, True),
        ({("/a", 500): 1, ("/b", 200): 100}, 25, False),
        ({("", 500): 1}, 25, True),
        ({("", 500): 9, ("/a", 200): 1}, 25, False),
        ({("/", 301): 4}, 25, False),
        ({("/", 301): 5}, 25, True),
    ],
)
def test_the_responses_that_cause_a_probe(responses, after_s, is_probed):
    site = Site()
    site.run(5, ["/"])
    update(site, responses, after_s)
    assert bool(site.detector.select_probe_targets(site.now_s)) == is_probed


@pytest.mark.parametrize(
    ("reason", "is_reported"),
    [(REFUSED, True), (UNREACHABLE, True), ("timeout", False), ("redirect-loop", False), ("local-redirect", False)],
)
def test_while_visitors_get_the_home_page_only_a_failed_connection_counts(reason, is_reported):
    site = working_site()
    site.probe = lambda task: ProbeResult(reason)
    site.run(300, ["/"])
    assert any(site.reports) == is_reported


def test_a_site_that_passed_a_probe_is_reported_before_a_visitor_fails():
    site = working_site()
    site.fail(*PAGES)
    site.detector.request_probe()
    site.run(60)
    assert (site.fault.status, site.fault.partial) == (500, False)


def test_a_route_passes_through_its_states():
    site = working_site()
    states = [site.detector.state.name]
    for failing in (PAGES, ()):
        site.fail(*failing)
        for _ in range(10):
            site.run(5, ["/"])
            states.append(site.detector.state.name)
    durations = [(state, 5 * len(list(steps))) for state, steps in groupby(states)]
    assert durations == [("HEALTHY", 5), ("SUSPECTED", 35), ("FAILING", 20), ("RECOVERING", 5), ("HEALTHY", 40)]


def test_two_slow_probes_confirm_no_outage():
    site = working_site()
    for is_reported in (False, False, True):
        site.detector.record_probes({"t1": ERROR}, site.now_s, site.now_s)
        update(site, {}, 40)
        assert bool(site.detector.outage) == is_reported


def test_a_route_without_tasks_is_reported_a_minute_after_the_first_visit():
    site = working_site()
    site.tasks = []
    site.run(300)
    visited_at_s = site.now_s + 5
    site.run(60, PAGES)
    assert site.reports == [None]
    site.run(5)
    assert (site.fault.status, site.fault.since_ms) == (503, visited_at_s * 1000)
    site.tasks = ["t2"]
    site.run(5)
    assert site.fault is None


def test_the_details_of_a_fault_change_at_most_once_a_minute():
    site = working_site()
    site.fail(*PAGES)
    site.run(40, PAGES)
    for old, new in ((500, 0), (0, 500)):
        site.fail(*PAGES, status=new)
        site.run(55)
        assert site.fault.status == old
        site.run(5)
        assert (site.fault.status, site.fault.since_ms) == (new, 80_000)


@pytest.mark.parametrize(
    ("responses", "limit_s"), [({("/", 200): 10}, 600), ({("", 200): 10, ("/c", 404): 10}, 86_400)]
)
def test_the_fault_of_pages_that_nobody_requests_expires(responses, limit_s):
    site = site_with_failed_pages()
    update(site, responses, limit_s - 1)
    assert site.detector.outage
    update(site, responses, 1)
    assert site.detector.outage is None


def test_an_intermittent_fault_ends_after_ten_successes_in_a_row():
    site = working_site()
    for _ in range(12):
        update(site, {(page, status): 3 for page in ("/a", "/b") for status in (200, 500)})
    for _ in range(10):
        assert site.detector.outage
        update(site, {("/a", 200): 1})
    assert site.detector.outage is None


def test_failures_that_are_ten_minutes_apart_do_not_add_up():
    site = Site()
    for _ in range(10):
        update(site, {("/", 500): 2}, 601)
    assert site.detector.outage is None


@pytest.mark.parametrize("status", [301, 307, 404, 500])
def test_an_outage_outlasts_a_restart_of_the_agent(status):
    site = working_site()
    site.fail(*PAGES, status=status)
    site.run(90, ["/"], 0.25)
    restart_agent(site)
    site.run(300)
    assert [fault and fault.status for fault in site.reports] == [None, status]
    site.fail()
    site.run(25)
    assert site.fault is None


@pytest.mark.parametrize(
    ("responses", "every_s", "reported_after"),
    [
        ({("/a", 500): 1, ("/b", 500): 1, ("/", 200): 8}, 15, 3),
        ({("/a", 500): 1, ("/b", 500): 1, ("/", 200): 9}, 15, None),
        ({("/", 500): 1}, 60, 5),
        ({("/a", 500): 1}, 60, 10),
    ],
)
def test_the_number_and_share_of_failed_visits_that_make_an_outage(responses, every_s, reported_after):
    site = Site()
    update(site, {(page, 200): 1 for page in PAGES})
    update(site, {}, 601)
    for number in range(1, (reported_after or 20) + 1):
        update(site, responses, every_s)
        assert bool(site.detector.outage) == (number == reported_after)


@pytest.mark.parametrize(("probes", "is_reported"), [([], True), (["ok"], False), (["error", "ok"], True)])
def test_a_few_failed_visits_of_the_home_page_count_unless_its_probes_keep_passing(probes, is_reported):
    site = working_site() if probes else Site()
    update(site, {}, 601)
    for outcome in probes:
        site.detector.record_probes(
            {"t1": ERROR if outcome == "error" else ProbeResult("", 200)}, site.now_s, site.now_s
        )
    for _ in range(10):
        update(site, {("/", 500): 1})
    assert bool(site.detector.outage) == is_reported


@pytest.mark.parametrize(("failed_probes", "is_reported"), [(1, True), (2, False)])
def test_failed_visits_wait_for_the_result_of_repeatedly_failing_probes(failed_probes, is_reported):
    site = Site()
    for _ in range(failed_probes):
        site.detector.record_probes({"t1": ERROR}, 0, 0)
    for _ in range(10):
        update(site, {("/", 500): 1})
    assert bool(site.detector.outage) == is_reported


def test_abandoned_visits_are_a_timeout_that_one_success_ends():
    site = Site()
    for _ in range(7):
        update(site, {("/", 499): 1})
    update(site, {}, 60)
    assert (site.detector.outage.fault.reason, site.detector.outage.fault.status) == ("timeout", 0)
    update(site, {("/", 200): 1})
    assert site.detector.outage is None


def test_missing_pages_beside_a_working_one_are_no_outage():
    site = working_site()
    site.fail("/", "/a", status=404)
    site.run(300, PAGES)
    assert site.reports == [None]
