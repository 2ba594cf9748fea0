"""Simulate the visitors of a site, and check when its route is reported and cleared."""

from itertools import count

import pytest

from cloudless.core.network.route_health.evidence import ProbeResult
from cloudless.core.network.route_health.traffic import Traffic
from tests.unit.core.network.route_health.simulated_site import PAGES, Site, working_site


@pytest.mark.extended
@pytest.mark.parametrize("build", [Site, working_site])
@pytest.mark.parametrize("every_s", [0.01, 3, 3600])
@pytest.mark.parametrize(("status", "reason"), [(500, "application-error"), (0, "timeout")])
def test_an_outage_is_reported_once_outlasts_silence_and_ends_without_visitors(build, every_s, status, reason):
    site = build()
    site.fail(*PAGES, status=status)
    start_ms = (site.now_s + 5) * 1000
    site.run(45, ["/", *[""] * 30], every_s)
    assert (site.fault.reason, site.fault.status, site.fault.since_ms) == (reason, status, start_ms)
    site.run(7200)
    assert len(site.reports) == 2
    site.fail()
    site.run(25)
    assert site.fault is None


@pytest.mark.parametrize(
    ("build", "missing", "reasons"),
    [(working_site, PAGES, ["missing-content"]), (working_site, "/", []), (Site, PAGES, [])],
)
@pytest.mark.parametrize("status", [400, 401, 404, 429])
def test_a_rejection_is_reported_only_if_a_working_site_loses_all_pages(build, missing, reasons, status):
    site = build()
    site.fail(*missing, status=status)
    site.run(300, PAGES)
    assert [fault.reason for fault in site.reports[1:]] == reasons
    site.fail()
    site.run(25)
    assert site.fault is None


def test_a_success_that_is_logged_after_the_first_rejected_probe_does_not_hide_the_outage():
    site = working_site()
    site.fail(*PAGES, status=401)
    site.detector.record_probes({"t1": site.probe("t1")}, site.now_s, site.now_s)
    site.now_s += 5
    site.detector.update({("/", 200): 1}, site.tasks, site.now_s, site.now_s * 1000)
    site.run(60, PAGES)
    assert site.fault.status == 401


def test_a_rate_limit_that_rejects_most_visitors_is_reported():
    site = working_site()
    site.fail("/", "/a", status=429)
    site.run(300, PAGES)
    assert [fault.status for fault in site.reports[1:]] == [429]


@pytest.mark.parametrize("defect", ["empty-page", "incomplete-page", "missing-asset"])
@pytest.mark.parametrize("build", [Site, working_site])
def test_a_broken_page_with_status_200_is_reported_only_if_it_was_intact(build, defect):
    site = build()
    site.defect = defect
    site.fail("", status=404)
    site.run(85, ["/", ""])
    assert bool(site.fault) == (build is working_site)
    site.run(600, PAGES)
    assert [fault.reason for fault in site.reports[1:]] == ([defect] if build is working_site else [])
    site.defect = ""
    site.run(25)
    assert site.fault is None


@pytest.mark.parametrize("defect", ["empty-page", "missing-asset"])
def test_a_release_may_empty_the_home_page_or_move_the_assets_to_another_route(defect):
    site = working_site()
    site.tasks, site.defect = ["t2"], defect
    site.run(300, PAGES)
    assert site.reports == [None]


def test_a_redirect_to_localhost_is_reported_and_ends_without_visitors():
    site = working_site()
    site.fail(*PAGES, status=307)
    site.run(85, PAGES, every_s=3)
    assert site.fault.reason == "local-redirect"
    site.fail()
    site.run(25)
    assert site.fault is None


def test_a_bad_replica_is_named():
    site = working_site("t1", "t2")
    site.respond = lambda page, task: 500 if task == "t2" else 200
    site.run(600, PAGES)
    assert [(fault.tasks, fault.partial) for fault in site.reports[1:]] == [(("t2",), True)]


@pytest.mark.parametrize("status", [500, 0])
@pytest.mark.parametrize("visited", [PAGES, ["/a"]])
def test_pages_behind_a_working_home_page_are_reported_until_they_work(status, visited):
    site = working_site()
    site.fail("/a", "/b", status=status)
    site.run(60, visited, 3)
    site.run(3600)
    assert site.fault.status == status
    site.fail()
    site.run(10, ["/a"], 60)
    assert site.fault is None


def test_a_deployment_clears_a_fault_that_probes_cannot_check():
    site = Site()
    site.fail("/app")
    site.run(60, ["/app"])
    assert site.fault
    site.tasks = ["t2"]
    site.run(20)
    assert site.fault is None


@pytest.mark.parametrize("every_s", [0.1, 2])
def test_intermittent_errors_do_not_flap(every_s):
    site = working_site()
    site.respond = lambda page, task: site.random.choice([200, 500])
    site.run(75, PAGES, every_s)
    assert site.fault
    site.run(1800, PAGES, every_s)
    assert all(site.reports[1:])


@pytest.mark.parametrize("every_s", [0.1, 1, 20])
def test_one_percent_of_errors_is_ignored(every_s):
    site = working_site("t1", "t2")
    site.respond = lambda page, task: 500 if site.random.random() < 0.01 else 200
    site.run(7200, PAGES, every_s)
    assert site.reports == [None]


@pytest.mark.parametrize("build", [Site, working_site])
@pytest.mark.parametrize("status", [400, 404, 500, 0])
def test_a_scanner_is_ignored(build, status):
    site = build()
    site.respond = lambda page, task: 200 if page in PAGES else status
    site.run(300, (f"/guess{number}" for number in count()), 0.05)
    assert site.reports == [None]


@pytest.mark.parametrize(("visited", "every_s"), [(["/new"], 1), (["/new", "/"], 0.2), (["/a", "/"], 2)])
def test_one_failing_url_is_ignored(visited, every_s):
    site = working_site()
    site.fail(visited[0])
    site.run(900, visited, every_s)
    assert site.reports == [None]


def test_an_api_without_a_home_page_is_ignored():
    site = Site()
    site.fail("/")
    site.run(900, ["/a"] * 50 + ["/"])
    assert site.reports == [None]


def test_a_brief_outage_is_ignored():
    site = working_site()
    site.fail(*PAGES)
    site.run(25, PAGES, 0.1)
    site.fail()
    site.run(60, PAGES, 0.1)
    assert site.reports == [None]


def test_a_route_without_tasks_is_reported_unless_it_is_new():
    site = Site()
    for tasks, reason in (([], None), (["t1"], None), ([], "no-ready-task"), (["t2"], None)):
        site.tasks = tasks
        site.run(70, PAGES)
        assert (site.fault and site.fault.reason) == reason


@pytest.mark.parametrize("build", [Site, working_site])
def test_a_working_redirect_does_not_hide_a_failing_landing_page(build):
    site = build()
    site.respond = lambda page, task: 302 if page == "/" else 500
    site.probe = lambda task: ProbeResult("application-error", 500, redirected_to="/a")
    for _ in range(12):
        site.run(5)
        site.detector.update({("/", 302): 1, ("/a", 500): 1}, site.tasks, site.now_s, site.now_s * 1000)
    assert site.fault
    site.run(900, ["/"], 10)
    assert len(site.reports) == 2


@pytest.mark.parametrize("result", [ProbeResult("timeout"), ProbeResult("application-error", 500, "/a")])
def test_a_quiet_site_that_fails_only_the_probe_is_ignored(result):
    site = Site()
    site.probe = lambda task: result
    site.run(900, ["/"], 300)
    assert site.reports == [None]


def test_a_visitor_without_a_password_causes_neither_a_probe_nor_an_all_clear():
    site = Site()
    site.fail(*PAGES, status=401)
    site.run(60, PAGES)
    assert not site.probes
    for status in (200, 500, 401):
        site.fail("/a", "/b", status=status)
        site.run(60, PAGES)
    assert site.fault.status == 500


def test_a_redirect_loop_is_reported_after_one_visit_and_ends_without_visitors():
    site = working_site()
    site.fail("/", status=301)
    site.run(10, ["/"], every_s=0.25)
    site.run(35)
    assert site.fault.reason == "redirect-loop"
    site.run(600, ["/a"])
    site.fail()
    site.run(25)
    assert site.reports[2:] == [None]


def test_a_loop_that_affects_only_the_probe_is_ignored():
    site = Site()
    site.fail("/", status=301)
    site.run(600, ["/", "/login"], every_s=0.1)
    assert site.reports == [None]


def test_an_earlier_failure_with_another_status_is_not_the_start_of_an_outage():
    traffic = Traffic(frozenset({"home"}))
    for index, status in enumerate((503, 200, 200, 500, 500, 500, 500)):
        traffic.record({("home", status): 5}, 5.0 * index)
    failure = traffic.find_failure(is_home_working=False)
    assert (failure.since_s, failure.partial) == (15.0, False)


@pytest.mark.parametrize("status", [0, 502, 503])
@pytest.mark.parametrize(("failing_s", "is_cleared"), [(5, True), (40, False)])
def test_late_log_entries_of_a_lost_task_do_not_count_against_its_replacement(status, failing_s, is_cleared):
    site = working_site()
    site.fail("/a", "/b", status=status)
    site.run(90, PAGES)
    site.tasks = ["t2"]
    site.run(failing_s, PAGES)
    site.run(30)
    assert [fault is None for fault in site.reports] == [True, False, *[True] * is_cleared]
