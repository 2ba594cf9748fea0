"""Test that the benchmark's figures and pages match the measured results."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Any

import pytest

from tests.architecture.tree import ROOT
from tests.bench.bench import Bench
from tests.bench.docs import page_of, report_of
from tests.bench.figures import Figure, at_least, at_most, ratio
from tests.bench.headlines import SCORES, update_readme
from tests.bench.layout import LAYOUTS
from tests.bench.machine import machine_facts
from tests.bench.results import merge
from tests.bench.sections import backup, deploy, memory, proxy, remote, starts, volumes
from tests.bench.summary import SUMMARY
from tests.bench.table import bar_text, number
from tests.faults.scorecard.row import Score

STORED = ROOT / "tests/results/bench.json"


def build_result(*figures: Figure, key: str = "growth", version: str = "0.1.0", date: str = "2026-01-02T03:04Z") -> Any:
    machine = {
        "cpus": 2, "cpu_model": "some processor", "memory_mb": 24 * 1024, "kernel": "6.1", "system": "some Linux",
        "load_1min_at_start": 0.1,
    }  # fmt: skip
    run = {"date": date, "machine": machine, "versions": {"cloudless": version, "commit": "abc", "etcd": "3.5.30"}}
    section = {**run, "took_s": 1.0, "figures": [figure.to_plain() for figure in figures]}
    return {"schema": 2, "quick": False, **run, "sections": {key: section}}


def build_deploy_figures() -> list[Figure]:
    seconds = {"cloudless": {"small": 4.0, "medium": 6.0, "large": 5.0}, "compose": dict.fromkeys(deploy.BASES_MB, 2.0)}
    times = {
        (measurement, (tool, base)): [value]
        for measurement in deploy.MEASUREMENTS
        for tool in seconds
        for base, value in seconds[tool].items()
    }
    return deploy.build_figures(times)


def build_remote_figures() -> list[Figure]:
    seconds = {
        ("one", "cloudless"): 3.0,
        ("one", "compose"): 2.0,
        ("twenty", "cloudless"): 9.0,
        ("twenty", "compose"): 4.0,
    }
    times = {
        (row, size, tool): [value]
        for row in (*remote.COMPARED, *remote.WITHOUT_PEER)
        for (size, tool), value in seconds.items()
        if tool == "cloudless" or row in remote.COMPARED
    }
    return list(remote.build_figures(times))


def build_budget_figures() -> list[Figure]:
    return list(memory.build_figures({"coordinator": 129, "agent": 101}))


def build_backup_figures() -> list[Figure]:
    rounds = [dict.fromkeys((*backup._TIMES, "plain backup", "plain restore"), 1.0)]
    return backup.build_small_file_figures(1000, rounds[0] | {"verify": 1.0}, 80) + backup.add_memory_growth(
        [figure for size_gb in backup.ROUNDS_BY_SIZE_GB for figure in backup.build_figures(size_gb, 1000, rounds, 80)]
    )


def read_section(page: str, title: str) -> str:
    return page.partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def test_a_ratio_is_taken_round_by_round_and_evaluated_by_its_median() -> None:
    figure = ratio("r", "ours / theirs", (10.0, 40.0, 30.0), (10.0, 10.0, 100.0), at_least(1.0))
    assert figure.values == (1.0, 4.0, 0.3)
    assert figure.median == 1.0
    assert figure.met


@pytest.mark.parametrize(
    ("bar", "value", "met"),
    [(at_least(2.0), 2.0, True), (at_least(2.0), 1.9, False), (at_most(0), 0, True), (at_most(0), 1, False)],
)
def test_a_bar_is_met_by_reaching_it_and_by_not_exceeding_it(bar: Any, value: float, met: bool) -> None:
    assert Figure("f", "f", "s", (value,), bar).met is met


def test_each_goal_is_listed_once_as_met_or_missed() -> None:
    good = Figure("good", "a good one", "1/s", (1000.0, 3000.0, 2000.0), at_least(1000))
    bad = Figure("list", "a bad one", "ratio", (0.45,), at_most(0.3, stretch=0.2))
    page = report_of(build_result(good, bad))
    assert "| A good one | `growth` | 2,000 per second | at least 1,000" in read_section(page, "Goals that are met")
    assert "| A bad one | `growth` | 0.45 | at most 0.3 | at most 0.2 |" in read_section(page, "Missed goals")
    assert "all workloads | 0.45 |" in read_section(page, "200 nodes and 5,000 tasks")
    assert (page.count("at most 0.3"), page.count("at least 1,000")) == (1, 1)


def test_the_report_links_to_a_figure_that_the_performance_page_shows() -> None:
    result = build_result(*build_budget_figures(), key="memory")
    assert "129 MB" in page_of(result)
    assert "129 MB" not in report_of(result)
    assert "performance.md#memory-use) | at most 140 MB" in report_of(result)


def test_the_deploy_table_comes_first_and_has_plain_values() -> None:
    result = merge(
        build_result(Figure("list", "x", "ratio", (1.0,))), build_result(*build_deploy_figures(), key="deploy")
    )
    page = page_of(result)
    assert "goal" not in page.lower()
    assert page.partition("\n## ")[2].startswith("Deploying a code change")
    assert "| Code change, 450 MB base image | 6 s | 2 s |" in page


def test_the_deploy_goals_apply_to_the_ratios() -> None:
    goals = {figure.name: (figure.median, figure.bar, figure.met) for figure in build_deploy_figures() if figure.bar}
    assert goals == {
        "change_medium_ratio": (3.0, at_most(1.25), False),
        "downtime_medium_ratio": (3.0, at_most(1.5, stretch=1.0), False),
        "size_ratio": (1.25, at_most(1.3, stretch=1.1), True),
    }


def test_a_remote_command_has_a_goal_for_one_service_and_for_the_growth_of_its_ratio() -> None:
    figures = (figure for figure in build_remote_figures() if figure.bar and figure.name.startswith(("ps", "status")))
    assert {figure.name: (figure.median, figure.bar, figure.met) for figure in figures} == {
        "ps_one_ratio": (1.5, at_most(1.6), True),
        "ps_growth": (1.5, at_most(1.25), False),
    }


def test_remote_rows_are_selected_by_whole_words() -> None:
    bench = Bench(only=("ps", "twenty change"))
    assert (remote.choose_rows(bench, "one"), remote.choose_rows(bench, "twenty")) == (["ps"], ["ps", "change"])
    assert remote.choose_rows(Bench(only=("one",)), "twenty") == []


def test_container_starts_are_compared_with_the_baseline_of_the_same_round():
    current, baseline = (
        [dict.fromkeys(starts.MEASUREMENTS, time_s) for time_s in times_s] for times_s in ((12, 30, 10), (10, 20, 20))
    )
    (goal,) = (figure for figure in starts.build_figures(current, baseline) if figure.bar)
    assert (goal.values, goal.bar, goal.met) == ((1.2, 1.5, 0.5), at_most(1.1, stretch=0.9), False)


def test_idle_memory_is_compared_with_the_budget() -> None:
    figures = {figure.name: (round(figure.median), figure.met) for figure in build_budget_figures()}
    assert figures == {
        "coordinator_idle_tls": (129, True),
        "agent_idle_tls": (101, False),
    }


def test_a_section_measured_again_is_merged_with_its_own_date_and_version() -> None:
    old = merge(build_result(key="starts"), build_result(Figure("old", "old", "s", (1.0,), at_most(0))))
    new = build_result(Figure("new", "new", "s", (1.0,), at_most(0)), version="0.1.1", date="2026-02-03T04:05Z")
    merged = merge(old, new)
    runs = {key: (section["date"], section["versions"]["cloudless"]) for key, section in merged["sections"].items()}
    assert runs == {"growth": ("2026-02-03T04:05Z", "0.1.1"), "starts": ("2026-01-02T03:04Z", "0.1.0")}
    page = report_of(merged)
    assert ("| Old |" in page, "| New |" in page) == (False, True)
    assert "2026" not in page


@pytest.mark.parametrize(("time_s", "is_listed"), [(10, False), (20, True)])
def test_the_comparison_with_an_earlier_release_is_listed_only_after_a_regression(time_s, is_listed):
    current, baseline = ([dict.fromkeys(starts.MEASUREMENTS, value)] for value in (time_s, 10))
    page = report_of(build_result(*starts.build_figures(current, baseline), key="starts"))
    assert (starts.BASELINE in page) is is_listed


def test_steps_replace_only_their_own_figures() -> None:
    def list_figures(result: Any) -> Any:
        return {key: {f["name"]: f["median"] for f in value["figures"]} for key, value in result["sections"].items()}

    complete = build_result(Figure("one", "x", "s", (1.0,)), Figure("list", "x", "s", (1.0,)), key="peers")
    merged = merge(complete, build_result(Figure("list", "x", "s", (2.0,)), key="peers:list"))
    assert list_figures(merged) == {"peers": {"one": 1.0}, "peers:list": {"list": 2.0}}
    assert list_figures(merge(merged, complete)) == {"peers": {"one": 1.0, "list": 1.0}}


def test_the_description_of_the_test_machines_fits_all_stored_results() -> None:
    bench, site, apps = (
        json.loads(STORED.with_stem(name).read_text(encoding="utf-8")) for name in ("bench", "site", "apps")
    )
    description = read_section(page_of(bench), "Test environment")
    for run in (*bench["sections"].values(), *site.values(), *apps.values()):
        machine = run["machine"]
        assert f"{machine['cpus']} CPUs, {machine['memory_mb'] / 1024:.0f} GB of memory" in description
        assert machine["system"].replace("GNU/Linux ", "").partition(" (")[0] in description
        assert " ".join(machine["cpu_model"].replace("(R)", "").split()[:2]) in description


def test_the_page_in_the_repository_is_what_the_stored_result_gives() -> None:
    stored = json.loads(STORED.read_text(encoding="utf-8"))
    page = (ROOT / "tests/results/performance.md").read_text(encoding="utf-8")
    assert page == page_of(stored), "regenerate the page with scripts/bench --redraw"
    report = (ROOT / "tests/results/benchmarks.md").read_text(encoding="utf-8")
    assert report == report_of(stored), "regenerate the report with scripts/bench --redraw"


def test_the_readme_matches_the_stored_results() -> None:
    stored, scores = (json.loads(path.read_text(encoding="utf-8")) for path in (STORED, SCORES))
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    assert readme == update_readme(readme, stored, scores), "regenerate the README with scripts/bench --redraw"
    assert "| unknown |" not in readme


def test_the_readme_shows_only_the_headlines_that_were_measured() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    scores = {
        "release-1": Score(failed_s=0, longest_wait_s=8.5, lost_writes=0, acknowledged_writes=9),
        "release-3": Score(failed_s=0, longest_wait_s=2.5, lost_writes=0, acknowledged_writes=9),
        "uploads": Score(failed_requests=3, failed_s=7, lost_writes=1, acknowledged_writes=8),
        "pg-power-cuts": Score(lost_s=2.5, notes=["The site returned."]),
        "pg-server-lost": Score(missed_goals=["The setup failed."]),
        "upgrade": Score(missed_goals=["The setup failed."]),
    }
    stored = {name: {"score": asdict(score)} for name, score in scores.items()}
    text = update_readme(readme, build_result(*build_deploy_figures(), key="deploy"), stored)
    assert "with a volume | 3 | No errors, a wait of 8.5 s | Errors for 7 s | 1 of 8 |" in text
    assert "upgraded (**goal missed**) | 1 | unknown | unknown | unknown |" in text
    sentences = " ".join(text.split())
    assert "lost at most 2.5 s of commits" in sentences
    assert "built and running in 6 s, compared with 2 s for Docker Compose" in sentences
    assert "its backups lacked" not in sentences
    assert "| Servers reboot" not in text
    assert "An idle agent uses" not in sentences


def test_what_the_page_has_a_place_for_is_measured() -> None:
    """Without this check, a renamed figure would silently disappear from its table."""
    stored = json.loads(STORED.read_text(encoding="utf-8"))
    stored = merge(stored, build_result(*build_deploy_figures(), key="deploy"))
    stored = merge(stored, build_result(*build_remote_figures(), key="remote"))
    stored = merge(stored, build_result(*build_budget_figures(), key="memory"))
    stored = merge(stored, build_result(*build_backup_figures(), key="backup"))
    volume_figures = volumes.build_figures(dict.fromkeys(volumes.MEASUREMENTS, (1.0,)))
    stored = merge(stored, build_result(*volume_figures, key="volumes"))
    proxy_samples = [dict.fromkeys(proxy.MEASUREMENTS, 1.0)]
    stored = merge(stored, build_result(*proxy.build_figures(*[proxy_samples] * 3), key="proxy"))
    for layout in (*SUMMARY, *LAYOUTS):
        placed = [name for table in layout.tables for name in table.names()]
        assert set(placed) <= layout.figures(stored).keys()
        assert len(placed) == len(set(placed))


def test_a_section_that_could_not_be_measured_is_reported_as_failed() -> None:
    result = build_result(key="starts")
    result["sections"]["starts"]["failed"] = "Unavailable: nobody answers"
    page = report_of(result)
    assert "could not be measured: Unavailable: nobody answers" in page


def test_the_machine_is_described_without_its_name() -> None:
    described = {"cpus", "cpu_model", "memory_mb", "kernel", "system", "load_1min_at_start"}
    assert set(machine_facts()) == described
    assert set(json.loads(STORED.read_text(encoding="utf-8"))["machine"]) == described


def test_numbers_are_written_as_people_read_them() -> None:
    assert [number(value) for value in (0, 0.0234567, 12.345, 99.96, 123.4, 18410)] == [
        "0", "0.0235", "12.3", "100", "123", "18,410",
    ]  # fmt: skip
    assert bar_text({"bar": None}) == ""


def test_a_failed_measurement_does_not_replace_stored_figures():
    stored = {"sections": {"growth": {"figures": [{"name": "list"}]}}}
    failed = {"figures": [], "failed": "TimeoutError"}
    merged = merge(stored, {"sections": {"growth": failed, "volumes": failed}})
    assert merged["sections"] == {**stored["sections"], "volumes": failed}
