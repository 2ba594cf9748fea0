"""A host's failure is one message and one all-clear, which state the downtime and the loss."""

from dataclasses import replace

from cloudless.core.monitoring.cluster_problem import CRITICAL, IN_PROGRESS, WARNING
from cloudless.core.monitoring.notifications.planner import NotificationPlanner
from cloudless.core.monitoring.problems.host_failures import link_disk_failures
from tests.unit.core.monitoring.notifications.planner_fixtures import OFFLINE, Destination, problem

DISK = problem("disk-failed", "h1", workloads=["shop/db"])
HOST = link_disk_failures(
    [DISK, *(problem(kind, "h1") for kind in ("pool-broken", "runtime-hung", "coordinator-down"))]
)
DATABASE = problem("workload-waiting", "shop/db", CRITICAL, causes=[DISK.id])
SITE = problem("route-failing", "shop/web", CRITICAL, routes=["https://shop.test/"])
FAILOVER = problem("volume-failed-over", "shop/data", WARNING, causes=[DISK.id])


def test_an_outage_that_ends_before_its_message_is_still_reported():
    ops = Destination()
    assert ops.run(35, *HOST, DATABASE, SITE) == []
    assert ops.run(600, *HOST, FAILOVER) == ["Error: shop.test was down for about 30s: disk-failed h1"]
    assert ops.run(600, FAILOVER) == ["Resolved: the outage of shop.test (disk-failed h1)"]
    assert "Downtime: about 30s\nData: a failover discarded" in ops.messages[-1].body


def test_the_downtime_survives_a_restart_of_the_leader():
    ops = Destination()
    assert ops.run(300, *HOST, DATABASE, SITE) == ["Critical: shop.test is down: disk-failed h1"]
    ops.planner = NotificationPlanner()
    assert ops.run(300, *HOST, DATABASE, SITE) + ops.run(100, *HOST) + ops.run(200, OFFLINE) == []
    assert len(ops.run(100)) == 1
    assert "Downtime: about 10m" in ops.messages[-1].body
    assert "no failover" in ops.messages[-1].body


def test_a_failover_names_the_outage_if_the_host_has_already_returned():
    ops = Destination()
    ops.run(35, OFFLINE, replace(DATABASE, causes=(OFFLINE.id,)))
    assert ops.run(600, FAILOVER) == [f"Warning: shop/db was down for about 30s: {FAILOVER.message}"]


def test_a_restore_is_sent_only_if_it_stalls():
    ops, restore = Destination(), replace(DATABASE, reason=IN_PROGRESS)
    for size in ("1 GB", "2 GB", "3 GB"):
        assert ops.run(600, replace(restore, message=size)) == []
    assert ops.run(600, replace(restore, message="3 GB")) == ["Critical: 3 GB"]


def test_a_restart_does_not_resolve_an_unused_port():
    ops, port = Destination(), problem("route-port-closed", "shop/web", WARNING)
    assert len(ops.run(100, port) + ops.run(330) + ops.run(100, port)) == 1
    assert ops.run(700) == [f"Resolved: {port.message}"]


def test_a_route_failure_that_outlasts_the_failover_does_not_blame_the_application():
    problems = replace(FAILOVER, since_ms=2), replace(SITE, since_ms=1)
    assert Destination().run(100, *HOST, *problems) == ["Critical: shop.test is down: disk-failed h1"]


def test_a_disk_that_recovers_soon_after_the_failover_is_still_named():
    ops = Destination()
    titles = ops.run(20, *HOST, DATABASE, SITE) + ops.run(20, *HOST, FAILOVER)
    assert titles == ["Error: shop.test was down for about 15s: disk-failed h1"]


def test_the_failovers_of_one_incident_have_one_message_and_one_all_clear():
    ops, second = Destination(), problem("volume-failed-over", "shop/files", WARNING, causes=[FAILOVER.id])
    assert ops.run(200, FAILOVER, second) + ops.run(200, second) == [f"Warning: {FAILOVER.message}"]
    assert ops.run(200) == [f"Resolved: {FAILOVER.message}"]


def test_an_all_clear_waits_for_the_message_about_a_site_that_is_down():
    ops = Destination()
    ops.run(100, problem("disk-pressure", "h2"))
    assert ops.run(40) + ops.run(100, SITE) == [f"Critical: shop.test is down: {SITE.message} (and 1 more)"]


def test_the_all_clear_of_a_docker_failure_states_that_no_writes_were_discarded():
    ops, docker = Destination(), problem("runtime-down", "h1")
    ops.run(100, docker, replace(SITE, causes=(docker.id,)))
    ops.run(100)
    assert "Data: there was no failover" in ops.messages[-1].body


def run_late_disk_failure(disk_since_ms):
    ops = Destination()
    site = replace(SITE, since_ms=1)
    assert ops.run(70, site) == [f"Critical: shop.test is down: {SITE.message}"]
    disk = replace(DISK, since_ms=disk_since_ms)
    assert len(ops.run(30, disk, replace(site, causes=(DISK.id,))) + ops.run(20, disk, FAILOVER)) == 1
    return ops.run(300, disk, FAILOVER) + ops.run(300, FAILOVER), ops.messages[-1].body


def test_a_site_that_was_reported_before_its_disk_shares_the_all_clear_of_the_disk():
    titles, body = run_late_disk_failure(disk_since_ms=1)
    assert titles == ["Resolved: the outage of shop.test (disk-failed h1)"]
    assert body.count("Downtime: about 1m") == 1


def test_a_site_that_failed_long_before_the_disk_keeps_its_own_all_clear():
    titles, _ = run_late_disk_failure(disk_since_ms=600_000)
    assert titles[0] == f"Resolved: the outage of shop.test ({SITE.message})"


def test_the_all_clear_states_the_loss_even_if_an_earlier_failover_is_not_acknowledged():
    ops, second = Destination(), replace(FAILOVER, message="lost any writes after 12:00")
    ops.run(200, replace(FAILOVER, causes=()))
    ops.run(200, *HOST, second)
    ops.run(100, replace(second, causes=()))
    assert "Resolved: disk-failed h1" in ops.messages[-1].body
    assert "Remaining: lost any writes after 12:00" in ops.messages[-1].body


def test_the_all_clear_names_a_site_that_failed_briefly_after_the_message():
    ops = Destination()
    ops.run(200, *HOST)
    assert ops.run(20, *HOST, DATABASE, SITE) + ops.run(100) == ["Resolved: the outage of shop.test (disk-failed h1)"]


def test_a_reference_to_the_manual_can_be_copied():
    ops = Destination()
    ops.run(100, replace(OFFLINE, fix="Follow docs/guides/nodes.md#replace, not #general."))
    assert "nodes.md#replace" in ops.messages[-1].body
    assert "#general" not in ops.messages[-1].body


def test_the_site_is_named_if_only_its_database_is_still_starting():
    ops = Destination()
    titles = ops.run(35, *HOST, DATABASE, SITE) + ops.run(60, *HOST, DATABASE)
    assert titles == ["Critical: shop.test went down about 1m00s ago: disk-failed h1"]
