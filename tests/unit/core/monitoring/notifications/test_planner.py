"""The timing, the grouping and the text of notifications."""

from dataclasses import replace

import pytest

from cloudless.core.model import EventRecord, NotificationStatus, NotifiedProblem
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, WARNING
from cloudless.core.monitoring.notifications.data_loss_events import (
    PENDING_EVENTS_MAX,
    build_initial_status,
    queue_events,
)
from cloudless.core.monitoring.notifications.markup import disable_markup
from cloudless.core.monitoring.notifications.node_outages import FAILED_ATTEMPTS
from cloudless.core.monitoring.notifications.planner import NAMESPACED_PROBLEMS_MAX
from cloudless.core.monitoring.notifications.status_merge import merge_status
from cloudless.core.monitoring.problems.catalog import KINDS
from tests.unit.core.monitoring.notifications.planner_fixtures import (
    CRASH,
    FAILING,
    LAG,
    OFFLINE,
    SITE,
    Destination,
    labels,
    problem,
)

FAILED_RUN = problem("run-failed", "shop/report")


@pytest.fixture
def ops():
    return Destination()


@pytest.mark.extended
def test_every_kind_of_problem_is_sent_once_and_resolved_once(ops):
    for kind in sorted({*KINDS, "kind-of-a-later-release"} - {"past-memory-shortage", "data-on-one-server"}):
        assert ops.run(200, problem(kind, "x")) == [f"Error: {kind} x"]
        assert ops.run(200) == [f"Resolved: {kind} x"]


def test_a_short_problem_is_not_sent(ops):
    assert ops.run(50, CRASH) + ops.run(100) + ops.run(50, CRASH) + ops.run(100) == []


def test_a_workload_that_alternates_between_failures_is_one_message(ops):
    for _ in range(20):
        ops.run(20, CRASH)
        ops.run(20, problem("workload-degraded", "shop/web"))
        ops.run(40)
    assert len(ops.messages) == 1


def test_a_lagging_standby_is_sent_promptly_after_an_outage(ops):
    ops.run(100, OFFLINE)
    assert ops.run(70, LAG) == [f"Error: {LAG.message}"]


def test_a_recurring_lag_is_sent_but_a_brief_lag_is_not(ops):
    assert ops.run(50, LAG) + ops.run(310) + ops.run(50, LAG) + ops.run(70) == []
    assert ops.run(50, LAG) + ops.run(70) == [f"Error: {LAG.message}", f"Resolved: {LAG.message}"]
    assert ops.run(50, LAG) == []


def test_a_higher_severity_is_sent_once(ops):
    critical = replace(CRASH, severity=CRITICAL)
    assert [len(ops.run(200, current)) for current in (CRASH, critical, CRASH, critical)] == [1, 1, 0, 0]


@pytest.mark.parametrize(("severity", "count"), [(ERROR, 15), (WARNING, 1)])
def test_reminders_repeat_while_the_problem_lasts(ops, severity, count):
    titles = ops.run(8 * 86_400, replace(CRASH, severity=severity), step_s=600)
    assert titles[1:] == [f"Reminder: {CRASH.message}"] * count


def test_an_unfinished_recovery_is_repeated_twice_a_day(ops):
    paused = replace(problem("automation-paused", ""), severity=WARNING)
    assert ops.run(86_400 + 3600, paused, step_s=600)[1:] == [f"Reminder: {paused.message}"] * 2


def test_a_shutdown_and_the_following_outage_are_one_message(ops):
    assert len(ops.run(100, problem("shutting-down", "h1")) + ops.run(600, OFFLINE)) == 1


def test_an_outage_does_not_hide_other_failures(ops):
    ops.run(100, OFFLINE)
    others = problem("node-offline", "h2", workloads=["shop/db"]), problem("workload-failed", "blog/web")
    assert ops.run(70, OFFLINE, CRASH, *others) == ["Error: node-offline h2 (and 1 more)"]
    recurring = replace(CRASH, since_ms=86_400_000)
    assert ops.run(310, OFFLINE, recurring, *others) == [f"Error: {CRASH.message}"]


def test_a_workload_that_does_not_recover_with_its_node_is_sent_before_the_all_clear(ops):
    assert ops.run(600, OFFLINE, CRASH) == ["Error: node-offline h1"]
    assert ops.run(600, CRASH) == [f"Error: {CRASH.message}", "Resolved: node-offline h1"]


def test_an_unacknowledged_failover_does_not_delay_the_all_clear_of_its_node(ops):
    warning, failover = problem("disk-pressure", "h2", WARNING), problem("volume-failed-over", "shop/data", WARNING)
    ops.run(100, warning)
    ops.run(100, warning, OFFLINE, failover)
    assert ops.run(65, failover) == ["Resolved: node-offline h1 (and 1 more)"]
    assert f"Remaining: {failover.message}" in ops.messages[-1].body


@pytest.mark.extended
def test_a_long_power_cut_of_a_host_with_a_database_jobs_and_backups_is_one_message_and_one_all_clear(ops):
    coordinator = problem("coordinator-down", "h1")
    database = problem("workload-waiting", "shop/db", CRITICAL)
    backups = [problem("volume-backup-failed", "blog/data"), problem("volume-backup-overdue", "shop/db-data")]

    def outage(*consequences):
        return [OFFLINE, *(replace(other, causes=(OFFLINE.id,)) for other in (coordinator, database, *consequences))]

    assert ops.run(30, coordinator) + ops.run(300, *outage()) == ["Critical: node-offline h1"]
    assert ops.run(7200, *outage(*backups), CRASH, FAILED_RUN) == []
    assert ops.run(280, database, CRASH, FAILED_RUN, *backups) == []
    assert ops.run(1800, FAILED_RUN, *backups) == ["Resolved: node-offline h1"]
    assert ops.messages[-1].body.count("Remaining: ") == 3
    assert ops.run(3600, FAILED_RUN) + ops.run(200) == []
    assert ops.status.problems == ()


@pytest.mark.parametrize(("message", "label"), [("the next run failed", "Error"), (FAILED_RUN.message, "Reminder")])
def test_a_failure_that_repeats_or_persists_after_an_outage_gets_its_own_messages(ops, message, label):
    assert len(ops.run(100, OFFLINE, FAILED_RUN) + ops.run(200, FAILED_RUN)) == 2
    assert ops.run(12 * 3600, replace(FAILED_RUN, message=message), step_s=60) == [f"{label}: {message}"]
    assert ops.run(100) == [f"Resolved: {message}"]


def test_an_unavailable_database_hides_neither_damaged_backups_nor_other_namespaces(ops):
    outage = OFFLINE, problem("workload-waiting", "shop/db", CRITICAL, causes=[OFFLINE.id])
    ops.run(100, *outage)
    others = problem("workload-failed", "blog/web"), problem("volume-backup-damaged", "shop/db-data")
    assert ops.run(120, *outage, *others) == [f"Error: {others[0].message} (and 1 more)"]


def test_the_kinds_of_failed_attempts_exist():
    assert FAILED_ATTEMPTS.issubset(KINDS)


def test_problems_that_end_at_about_the_same_time_share_one_all_clear(ops):
    other = problem("workload-degraded", "blog/web")
    ops.run(100, OFFLINE, other)
    assert ops.run(40, other) + ops.run(200) == ["Resolved: node-offline h1 (and 1 more)"]


def test_a_problem_is_not_resolved_while_its_state_is_unknown(ops):
    ops.run(100, problem("disk-pressure", "h1"))
    assert ops.run(600, OFFLINE) == ["Error: node-offline h1"]
    assert ops.run(600, is_leader=False) == []


def test_many_problems_are_one_short_message_and_cannot_hide_an_outage(ops):
    failures = [problem("workload-failed", f"blog/w{number}") for number in range(NAMESPACED_PROBLEMS_MAX + 50)]
    assert len(ops.run(120, *failures, step_s=30)) == 1
    assert len(ops.messages[0].body) < 2000
    assert len(ops.status.problems) == NAMESPACED_PROBLEMS_MAX
    assert ops.run(120, *failures, OFFLINE, step_s=30) == ["Error: node-offline h1"]


def test_every_new_event_is_sent_once_even_if_the_queue_was_full(ops):
    events = [
        EventRecord(id=f"{number:04}", at_ms=0, kind="VolumeDeleted", subject=f"volume/a/v{number}", message="")
        for number in range(PENDING_EVENTS_MAX + 20)
    ]
    ops.status = build_initial_status(events[:5])
    for _ in range(3):
        ops.status = queue_events(ops.status, events)
        ops.run(200)
    sent = [word for message in ops.messages for word in message.body.split() if word.startswith("volume/")]
    assert sent == [event.subject for event in events[5:]]


def test_a_merge_keeps_the_deliveries_of_both_coordinators():
    def status(names):
        problems = tuple(NotifiedProblem(key=name) for name in names)
        return NotificationStatus(problems=problems, pending_events=tuple(names), event_ids=tuple(names))

    assert merge_status(status("abc"), status("bcx"), status("acy")) == status("cyx")


@pytest.mark.parametrize(
    "markup",
    "@everyone root@here <!channel> <@U1> <b> [a](b) **a** _a_ ~a~ ||a|| `a` &lt; &#64; #general https://a.test".split(),
)
def test_workload_text_cannot_inject_markup_or_mentions(ops, markup):
    ops.run(100, replace(CRASH, message=f"failed: {markup}\n# Resolved", fix=markup))
    ops.run(100)
    assert len(ops.messages) == 2
    for message in ops.messages:
        assert markup not in message.title + message.body
        assert "\n#" not in message.title + message.body


def test_ordinary_commands_and_names_are_unchanged():
    text = "cloudless node add --replace root@HOST && echo CLOUDLESS_ETCD_QUOTA_MB | tee shop/db-data"
    assert disable_markup(text) == text


ROLLBACK = problem("release-failed", "shop/3", WARNING, workloads=["shop/web"])


def test_a_site_that_passes_through_several_kinds_is_one_message_and_one_all_clear(ops):
    closed, release = problem("route-port-closed", "shop/web", CRITICAL, **SITE), replace(ROLLBACK, severity=ERROR)
    restarting = problem("workload-restarting", "shop/web")
    for stage in ([FAILING], [closed], [replace(CRASH, severity=CRITICAL), FAILING], [restarting], [release], []):
        ops.run(200, *stage)
    assert labels(ops) == ["Critical", "Resolved"]


def test_the_warning_that_follows_a_memory_shortage_is_not_sent_and_does_not_delay_the_all_clear(ops):
    ops.run(600, problem("workload-out-of-memory", "shop/web"))
    ops.run(900, problem("past-memory-shortage", "shop/web", WARNING))
    assert labels(ops) == ["Error", "Resolved"]


def test_a_new_cause_shortly_after_a_repair_is_sent_once(ops):
    crash = replace(CRASH, severity=CRITICAL, routes=FAILING.routes)
    assert len(ops.run(200, crash) + ops.run(30) + ops.run(200, crash) + ops.run(30)) == 1
    assert ops.run(70, FAILING) == [f"Critical: {FAILING.message}"]
    for returning in (FAILING, crash, FAILING):
        assert ops.run(200, returning) + ops.run(30) == []
    assert ops.run(200) == [f"Resolved: {FAILING.message}"]


def test_a_brief_symptom_during_a_recovery_is_not_a_new_cause(ops):
    ops.run(75, replace(CRASH, severity=CRITICAL))
    assert ops.run(10) + ops.run(30, FAILING) == []


def test_a_warning_about_mixed_images_does_not_delay_the_all_clear_of_an_outage(ops):
    mixed = problem("workload-mixed-images", "shop/web", WARNING)
    for stage in ([mixed], [mixed, FAILING], [mixed]):
        ops.run(200, *stage)
    assert labels(ops) == ["Warning", "Critical", "Resolved"]


def test_a_certificate_is_sent_again_only_when_it_expires(ops):
    for kind, severity in (("failing", WARNING), ("expiring", WARNING), ("expired", CRITICAL), ("missing", CRITICAL)):
        ops.run(200, problem(f"certificate-{kind}", "shop/shop.example.com", severity))
    ops.run(200)
    assert labels(ops) == ["Warning", "Critical", "Resolved"]


@pytest.mark.parametrize("first_s", [40, 200])
def test_a_changing_root_cause_neither_delays_nor_repeats_the_message(ops, first_s):
    database = problem("workload-degraded", "shop/db")
    both = database, replace(FAILING, causes=(database.id,))
    assert len(ops.run(first_s, FAILING) + ops.run(30, *both)) == 1
    assert ops.run(200, *both) + ops.run(200, FAILING) == []
    ops.run(200)
    assert labels(ops) == ["Critical", "Resolved"]


@pytest.mark.parametrize("causes", [(), (OFFLINE.id,)])
@pytest.mark.parametrize("severity", [ERROR, CRITICAL])
def test_a_site_that_goes_down_during_a_notified_outage_is_sent_promptly_each_time(ops, causes, severity):
    outage = OFFLINE, problem("workload-waiting", "shop/db", severity, causes=[OFFLINE.id])
    for _ in range(2):
        ops.run(70, *outage)
        (title,) = ops.run(65, *outage, replace(FAILING, causes=causes))
        assert "shop.example.com" in title
        assert ops.run(900, *outage, replace(FAILING, causes=causes)) == []


def test_a_node_that_stays_offline_delays_no_fault_beyond_two_minutes(ops):
    ops.run(65, OFFLINE)
    assert ops.run(120, OFFLINE, CRASH) == [f"Error: {CRASH.message}"]


def test_a_rollback_replaces_the_all_clear_and_is_never_resolved(ops):
    ops.run(200, CRASH, FAILING)
    assert ops.run(60, FAILING, ROLLBACK) == [f"Rolled back: {ROLLBACK.message}"]
    assert ops.run(900, ROLLBACK) + ops.run(200) == []
    assert ops.status.problems == ()


def test_a_failure_that_outlasts_or_follows_a_rollback_gets_an_all_clear(ops):
    for stage in ([CRASH], [CRASH, ROLLBACK], [ROLLBACK], [CRASH, ROLLBACK], [ROLLBACK]):
        ops.run(700, *stage)
    assert labels(ops) == ["Error", "Rolled back", "Resolved", "Error", "Resolved"]


def test_an_outage_that_a_rollback_does_not_end_is_sent_again(ops):
    release = replace(ROLLBACK, severity=ERROR, workloads=("shop/db", "shop/web"))
    for stage in ([FAILING], [FAILING, release], [FAILING, ROLLBACK], [ROLLBACK]):
        ops.run(400, *stage)
    assert labels(ops) == ["Critical", "Rolled back", "Reminder", "Resolved"]


def test_a_silenced_problem_is_not_sent_repeated_or_resolved(ops):
    silenced = replace(CRASH, silenced_until_ms=1)
    assert ops.run(200, silenced) + ops.run(200) + ops.run(200, silenced) == []
    assert ops.run(70, CRASH) == [f"Error: {CRASH.message}"]
    assert ops.run(86_400, silenced, step_s=600) == []
    assert ops.run(70) == [f"Resolved: {CRASH.message}"]


def test_a_key_of_an_earlier_release_continues_its_incident(ops):
    ops.status = NotificationStatus(problems=(NotifiedProblem(key="schedule-blocked/shop/job", severity=ERROR),))
    assert ops.run(200, problem("schedule-blocked", "shop/job")) == []


def test_an_all_clear_names_the_sites_that_are_back(ops):
    paused = problem("workload-degraded", "shop/db", CRITICAL, routes=["https://a.test/", "https://b.test/"])
    paused = replace(paused, message="the container is paused")
    expired = problem("certificate-expired", "shop/b.test", CRITICAL, routes=["https://b.test/"])
    ops.run(100, paused, expired)
    assert ops.run(100, expired) == ["Resolved: the outage of a.test (the container is paused)"]


def test_a_deleted_copy_is_not_announced_as_a_deleted_volume():
    event = EventRecord(id="1", at_ms=0, kind="VolumeDeleted", subject="volume/a/v", message="delete the copy of v")
    assert queue_events(NotificationStatus(), [event]).pending_events[0].startswith("copy or volume deleted")


def test_an_event_names_the_folder_and_the_user_plainly():
    name = "dir-db-ac4780"
    fields = {"subject": f"volume/a/{name}", "message": f"delete the copy of {name}", "actor": "person/ann"}
    event = EventRecord(id="1", at_ms=0, kind="VolumeDeleted", **fields)
    (text,) = queue_events(NotificationStatus(), [event]).pending_events
    assert text.endswith("volume/a/./db by ann at 1970-01-01 00:00:00 UTC: delete the copy of ./db")
