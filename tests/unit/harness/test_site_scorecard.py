"""The site scorecard must not report a better result than the visitor observed."""

import threading
from collections import Counter
from dataclasses import replace

import pytest

from tests.faults.scorecard import report
from tests.faults.scorecard.alerting.notifications import list_entries, score_entries
from tests.faults.scorecard.alerting.row import AlertScore
from tests.faults.scorecard.alerting.rows import SERVER_ERRORS
from tests.faults.scorecard.release import Release
from tests.faults.scorecard.row import Score, check_visitor_goals, score_writes
from tests.faults.scorecard.run import group_by_cluster, parse_options, select_rows
from tests.faults.scorecard.visitor import (
    Request,
    Visitor,
    count_failed_seconds,
    measure_longest_gap_s,
    measure_longest_wait_s,
)
from tests.waiting import wait_until


def test_a_single_host_runs_only_the_release_rows(capsys):
    rows = parse_options(["--hosts", "1"]).rows
    assert "slow-start" in rows
    assert "power-cut" not in rows
    with pytest.raises(SystemExit):
        parse_options(["--hosts", "1", "power-cut"])
    assert "power-cut needs three hosts" in capsys.readouterr().err


def test_a_timeout_counts_with_its_duration_and_concurrent_failures_count_once():
    requests = [Request(0.1, 0.2, "h1"), Request(1.5, 6.5, "h2", "timeout"), Request(2.1, 2.2, "h3", "503")]
    assert count_failed_seconds(requests) == 6


def test_the_longest_gap_includes_delayed_responses_and_an_outage_that_never_ends():
    requests = [Request(0, 1, "h1"), Request(1, 5, "h2")]
    assert measure_longest_gap_s(requests) == 4
    assert measure_longest_gap_s([*requests, Request(5, 10, "h3", "timeout"), Request(10, 11, "h1", "503")]) == 6


def test_the_longest_gap_does_not_depend_on_the_order_of_concurrent_requests():
    assert measure_longest_gap_s([Request(2, 9, "h1"), Request(0, 1, "h2"), Request(1, 8, "h3")]) == 7


def test_the_longest_wait_excludes_the_time_that_a_request_takes_on_purpose():
    assert measure_longest_wait_s([Request(0, 7, "h1"), Request(1, 10, "h2", work_s=3)]) == 7


def test_duplicate_lost_and_unacknowledged_writes_are_counted_separately():
    score = Score()
    acknowledged = {order: Request(int(order), int(order) + 1, "h1") for order in "123"}
    score_writes(score, acknowledged, Counter("11134"))
    assert (score.duplicate_writes, score.lost_writes, score.unacknowledged_writes) == (2, 1, 1)


class HeldVisitor(Visitor):
    """Gets no response until `released` is set."""

    def __init__(self):
        super().__init__("shop.test", ["h1", "h2"], None)
        self.sent, self.released = [], threading.Event()

    def _send(self, address, method, path, body=None):
        self.sent.append((address, body))
        self.released.wait()
        return body


def test_the_patient_visitor_keeps_sending_distinct_orders_to_all_hosts_while_requests_wait():
    visitor = HeldVisitor()
    visitor.become_patient()
    with visitor:
        try:
            wait_until(lambda: {address for address, body in visitor.sent if body} == {"h1", "h2"})
        finally:
            visitor.released.set()
    assert sorted(visitor.acknowledged) == sorted(body for _, body in visitor.sent if body)
    assert len(visitor.list_requests()) == len(visitor.sent)


@pytest.mark.parametrize(
    ("score", "outage_limit_s", "is_missed"),
    [
        (Score(lost_writes=0, longest_gap_s=1), 0, False),
        (Score(lost_writes=0, failed_requests=1), 0, True),
        (Score(lost_writes=0, failed_requests=9, failed_s=29), 30, False),
        (Score(lost_writes=0, failed_s=30), 30, True),
        (Score(lost_writes=0, failed_s=25, longest_gap_s=30), 30, True),
        (Score(lost_writes=1), 30, True),
        (Score(lost_writes=0, duplicate_writes=1), 30, True),
        (Score(lost_writes=None), 30, True),
    ],
)
def test_an_outage_or_a_lost_write_misses_the_goal(score, outage_limit_s, is_missed):
    assert any(check_visitor_goals(score, outage_limit_s)) == is_missed


@pytest.mark.parametrize(("lost_s", "is_missed"), [(9, False), (85, True)])
def test_a_power_cut_may_lose_writes_only_within_the_limit(lost_s, is_missed):
    assert any(check_visitor_goals(Score(lost_writes=5, lost_s=lost_s), 60, loss_limit_s=84)) == is_missed


@pytest.mark.parametrize("names", [["reboot"], ["power-cut", "reboot"]])
def test_a_reboot_is_compared_with_a_power_cut_of_the_same_run(names):
    assert [row.name for row in select_rows(names)] == ["power-cut", "reboot"]


def test_each_upgrade_starts_from_its_own_cluster_of_the_earlier_release():
    upgrades = [("0.14.0", ["upgrade"]), ("0.14.0", ["upgrade-interrupted"])]
    assert group_by_cluster(["upgrade", "upgrade-interrupted"]) == upgrades
    assert group_by_cluster(["crash", "upgrade", "slow-oom"]) == [("", ["crash", "slow-oom"]), upgrades[0]]


def test_the_planned_changes_of_one_server_share_a_cluster_of_their_own():
    groups = group_by_cluster(["release-1", "release-3", "restart-1"])
    assert groups == [("", ["release-3"]), ("", ["release-1", "restart-1"])]


def test_a_planned_change_shows_the_longest_wait_and_the_duplicates(tmp_path):
    path = tmp_path / "site.json"
    environment = {"machine": {"cpus": 2, "cpu_model": "test"}, "versions": {"cloudless": "1.0"}}
    score = Score(requests=90, longest_wait_s=8.2, duplicate_writes=0, acknowledged_writes=20, lost_writes=0)
    report.save_score(path, "release-1", score, environment)
    section = report.render_section(report.read_scores(path))
    assert "| `release-1` | A release | 1 | 0 of 90 | 8.2 s | 0 | 0 of 20 | met |" in section


def test_up_must_fail_and_name_the_cause_only_for_a_bad_release():
    bad = Release(cause="port 9000")
    assert list(bad.check_client(10, "web listens on port 9000")) == []
    assert list(bad.check_client(0, "web is running")) == ["`up` exited with 0.", "`up` did not name the cause."]
    assert list(Release().check_client(0, "")) == []
    assert list(Release().check_client(10, "")) == ["`up` exited with 10."]


def test_rerunning_a_row_replaces_only_its_result_and_the_page_shows_missed_goals(tmp_path):
    path = tmp_path / "site.json"
    environment = {"machine": {"cpus": 2, "cpu_model": "test"}, "versions": {"cloudless": "1.0"}}
    for name, missed_goals in (("crash", []), ("uploads", []), ("crash", ["It failed."])):
        report.save_score(path, name, Score(missed_goals=missed_goals), environment)
    report.save_score(path, "slow-oom", AlertScore(missed_goals=["It was late."]), environment)
    lines = report.render_section(report.read_scores(path)).splitlines()
    goals = {line.split("`")[1]: line.split("|")[-2].strip() for line in lines if line.startswith("| `")}
    assert (goals["crash"], goals["uploads"], goals["same-tag"]) == ("**It failed.**", "met", "**not measured**")
    assert (goals["slow-oom"], goals["ordinary-work"]) == ("**It was late.**", "**not measured**")


ALERT, ALL_CLEAR = "Critical: shop/web returns 5xx", "Resolved: shop/web returns 5xx"


def list_missed_goals(messages, row=SERVER_ERRORS):
    arrivals = [(at_s, {"message": f"{text}\n\nSent by coordinator h1."}) for at_s, text in messages.items()]
    score = AlertScore()
    score_entries(score, row, "shop", list_entries(arrivals, 0), began_s=10, repaired_s=300)
    return score.missed_goals


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ({191: ALERT, 400: ALL_CLEAR}, "after 181 s"),
        ({5: ALERT, 400: ALL_CLEAR}, "after -5 s"),
        ({400: ALL_CLEAR}, "notifications was 0"),
        ({100: f"{ALERT}\n\nError: shop/web is slow", 400: ALL_CLEAR}, "notifications was 2"),
        ({100: ALERT}, "all-clears was 0"),
        ({100: ALERT, 200: ALL_CLEAR}, "before the repair"),
        ({100: "Critical: shop/web fails\nFix: Search shop for 5xx.", 400: ALL_CLEAR}, "did not name the cause"),
        ({100: "Critical: shop/web fails\nRelated: blog/web returns 5xx", 400: ALL_CLEAR}, "did not name the cause"),
    ],
)
def test_a_late_repeated_or_vague_notification_misses_the_goal(messages, expected):
    (missed_goal,) = list_missed_goals(messages)
    assert expected in missed_goal


def test_an_all_clear_is_accepted_only_if_the_row_expects_one():
    messages = {190: ALERT, 400: ALL_CLEAR}
    assert not list_missed_goals(messages)
    assert list_missed_goals(messages, replace(SERVER_ERRORS, all_clears=0))
