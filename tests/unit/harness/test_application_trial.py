"""The verdicts of `scripts/faults apps`, and its coverage of the examples."""

from types import SimpleNamespace

import pytest
import yaml

from tests.architecture.tree import ROOT
from tests.faults.apps import report
from tests.faults.apps.application import Application
from tests.faults.apps.image_cache import STAGES
from tests.faults.apps.progress import Progress
from tests.faults.apps.rows import ROWS, STEPS, merge_rows
from tests.faults.scorecard.report import read_scores

COMPOSE_FILES = sorted(ROOT.glob("examples/*/compose.yaml"))


class MemoryStore(Application):
    def __init__(self, name):
        super().__init__(SimpleNamespace(name=name))
        self.records = set()

    def write(self, record):
        self.records.add(record)

    def read(self):
        return self.records


def test_a_lost_record_fails_only_its_own_application():
    broker = MemoryStore("broker")
    progress = Progress([broker, MemoryStore("blog")])
    progress.run_step("up", lambda: None)
    progress.run_step("crash", broker.records.clear)
    progress.run_step("release", lambda: None)
    assert progress.outcomes == {
        "broker": {"up": "ok", "crash": "AssertionError: records are missing: ['record1']"},
        "blog": {"up": "ok", "crash": "ok", "release": "ok"},
    }


def test_a_restore_that_changes_nothing_fails():
    blog = MemoryStore("blog")
    blog.reverted.add(blog.add_record())
    with pytest.raises(AssertionError, match=r"not reverted: \['record1'\]"):
        blog.verify()


def test_a_failed_incident_fails_every_application():
    def time_out():
        raise TimeoutError("h1 did not boot")

    progress = Progress([MemoryStore("broker"), MemoryStore("blog")])
    progress.run_step("power-cut", time_out)
    assert list(progress.outcomes.values()) == [{"power-cut": "TimeoutError: h1 did not boot"}] * 2


def test_the_reference_reports_only_complete_runs_as_passed(tmp_path):
    outcomes = {"rabbitmq": dict.fromkeys(STEPS, "ok"), "mongodb": {"up": "ok"}, "mosquitto": {"up": "refused"}}
    report.save_outcomes(tmp_path / "apps.json", ROWS[0], outcomes, {})
    page = report.render_section(read_scores(tmp_path / "apps.json"))
    assert "| rabbitmq | 3 | passed all 7 steps |" in page
    assert "| mongodb | 3 | **interrupted at `protect`** |" in page
    assert "| mosquitto | 3 | **failed at `up`** |" in page
    assert "| rabbitmq | 1 | **not measured** |" in page


def test_the_reference_states_that_rows_shared_a_cluster(tmp_path):
    _, one_host, upgrade, *_ = merge_rows(list(ROWS))
    assert upgrade in ROWS
    outcomes = {name: dict.fromkeys(STEPS, "ok") for name in one_host.examples}
    report.save_outcomes(tmp_path / "apps.json", one_host, outcomes, {})
    page = report.render_section(read_scores(tmp_path / "apps.json"))
    assert "| `sites-1` | gitea | 1 | passed all 7 steps, with 8 applications in the cluster" in page


@pytest.mark.parametrize("path", COMPOSE_FILES, ids=lambda path: path.parent.name)
def test_each_example_is_tested_and_adds_only_a_route_to_compose(path):
    assert {row.host_count for row in ROWS if path.parent.name in row.examples} == {1, 3}
    for service in yaml.safe_load(path.read_text())["services"].values():
        assert "build" in service or service["image"] in STAGES
        assert "hostname" not in service
        assert service.get("x-cloudless", {}).keys() <= {"ingress"}
