"""The slow-route rows of the scorecard miss their goals unless the verdict and the notifications are right."""

import pytest

from tests.faults.scorecard import report
from tests.faults.scorecard.alerting.notifications import Entry
from tests.faults.scorecard.run import group_by_cluster, parse_options
from tests.faults.scorecard.slow_routes.causes import CAUSES
from tests.faults.scorecard.slow_routes.goals import SlowdownScore, check_diagnosis, score_notifications

CPU_LIMIT, NEIGHBOR, DISK, QUERY = CAUSES
WARNING, ALL_CLEAR = "Warning: shop/web is slow", "Resolved: shop/web is slow"


def list_missed_goals(messages):
    score = SlowdownScore()
    score_notifications(score, [Entry(*message) for message in messages.items()], began_s=10, repaired_s=700)
    return score.missed_goals


def test_one_warning_and_one_all_clear_meet_the_goals():
    assert not list_missed_goals({610: WARNING, 900: ALL_CLEAR})


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ({611: WARNING, 900: ALL_CLEAR}, "after 601 s"),
        ({5: WARNING, 900: ALL_CLEAR}, "after -5 s"),
        ({400: WARNING, 500: WARNING, 900: ALL_CLEAR}, "warnings was 2"),
        ({400: WARNING}, "all-clears was 0"),
        ({400: WARNING, 500: ALL_CLEAR}, "before the repair"),
        ({400: f"{WARNING}\nFix: Speed up /cgi-bin/page/search.", 900: ALL_CLEAR}, "contained a path"),
        ({300: "Critical: shop/web returns 5xx", 400: WARNING, 900: ALL_CLEAR}, "another notification"),
    ],
)
def test_a_late_repeated_or_revealing_notification_misses_a_goal(messages, expected):
    (missed_goal,) = list_missed_goals(messages)
    assert expected in missed_goal


@pytest.mark.parametrize(
    ("cause", "diagnosis", "expected"),
    [
        (CPU_LIMIT, {"verdict": "host-cpu", "service": "shop/db"}, "`host-cpu` instead of `cpu-limit`"),
        (DISK, {"verdict": "disk", "service": "shop/web"}, "the service `db`"),
        (NEIGHBOR, {"verdict": "host-cpu", "service": "shop/web"}, "the neighbor"),
        (QUERY, {"verdict": "none", "paths": [{"path": "/"}, {"path": QUERY.slowest_path}]}, "the slow path"),
    ],
)
def test_a_wrong_or_incomplete_verdict_misses_a_goal(cause, diagnosis, expected):
    (missed_goal,) = check_diagnosis(cause, "shop", diagnosis)
    assert expected in missed_goal


def test_the_causes_share_a_cluster_of_their_own():
    groups = group_by_cluster(parse_options(["slow-routes", "crash", "slow-disk"]).rows)
    assert groups == [("", ["crash"]), ("", [cause.name for cause in CAUSES])]


def test_the_reference_shows_a_stored_result(tmp_path):
    path = tmp_path / "site.json"
    environment = {"machine": {"cpus": 2, "cpu_model": "test"}, "versions": {"cloudless": "1.0"}}
    report.save_score(path, DISK.name, SlowdownScore("disk", "", 0.05, 2.5, 400.2, 1, 1), environment)
    assert "| disk | disk | 0.05 s | 2.50 s | 400 s | 1 | 1 | met |" in report.render_section(report.read_scores(path))
