"""`up` selects a project's defaults, and reports what the cluster has decided about its release."""

from types import SimpleNamespace

import pytest
import yaml

from cloudless.client.compose.releases import history, release_wait
from cloudless.client.compose.releases.history import list_reverted_images
from cloudless.client.transport import rpc_catalog
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1.release_pb2 import ListReleasesResponse
from cloudless.rpc.v1.workload_pb2 import Workload
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked
from tests.unit.cli.compose.releases_fixtures import answer_apply, answer_rollback, list_committed

FILE = "services: {web: {image: app}}\n"


@pytest.fixture(autouse=True)
def _project(coordinator, cluster, folder, monkeypatch):
    (folder / "compose.yaml").write_text(FILE)
    monkeypatch.setattr(release_wait, "run_services", lambda *_, **__: None)
    answer_apply(coordinator)


def answer_decision(coordinator, state, status="FAILED", **fields):
    rollback = {"target_number": 1, "state": f"AUTO_ROLLBACK_STATE_{state}", "failed_workload": "web", **fields}
    release = {"number": 2, "status": f"RELEASE_STATUS_{status}", "reason": "web keeps crashing"}
    response = ListReleasesResponse(project="shop", releases=[{**release, "auto_rollback": rollback}])
    coordinator.answer(rpc_catalog.LIST_RELEASES, response)


@pytest.mark.parametrize(
    ("line", "is_safe"),
    [
        ("", True),
        ("x-cloudless: {safeReleases: true}", True),
        ("x-cloudless: {safeReleases: false}", False),
        ("x-cloudless: &shared {priority: 1}", True),
    ],
)
def test_only_the_file_turns_safe_releases_off(coordinator, compose, folder, line, is_safe):
    (folder / "compose.yaml").write_text(FILE + line)
    coordinator.answer(rpc_catalog.LIST_RELEASES, ListReleasesResponse(safe_releases=False))
    compose("up", "-d")
    manifest = yaml.safe_load(asked(coordinator, rpc_catalog.APPLY_WORKLOAD)[-1].manifest)
    assert manifest["spec"]["rollout"].get("rollbackRelease", False) is is_safe


@pytest.mark.extended
@pytest.mark.parametrize(
    ("state", "fields", "expected"),
    [
        ("DONE", {}, "release 2 was rolled back, and release 1 is running again"),
        ("DONE", {"is_partial": True, "notes": ["db stays on the new version"]}, "db stays on the new version"),
        ("SKIPPED", {}, "was not rolled back; deploy a corrected version, or run `cloudless compose rollback -p shop"),
        ("BLOCKED", {}, "cannot be rolled back yet"),
        ("WAITING", {"notes": ["the rollback waits"]}, "the cluster rolls back release 2 unless it becomes ready"),
    ],
)
def test_a_failed_release_exits_with_10_although_the_old_tasks_are_running(coordinator, state, fields, expected):
    answer_decision(coordinator, state, **fields)
    done = run(coordinator, "compose", "up", "-d", "--wait-timeout", "1")
    assert done.exit_code == 10
    assert "release 2 failed: web keeps crashing" in done.stderr
    assert expected in " ".join(done.stderr.split())


@pytest.mark.extended
def test_up_does_not_succeed_while_the_cluster_may_still_roll_back(coordinator):
    answer_decision(coordinator, "MONITORING", "DEPLOYING")
    assert run(coordinator, "compose", "up", "-d", "--wait-timeout", "1").exit_code == 3


def test_up_succeeds_if_a_crashing_service_recovers(coordinator, compose, monkeypatch):
    failures = [RolloutFailed("web keeps crashing")]

    def run_services(*_, **__):
        if failures:
            raise failures.pop()

    monkeypatch.setattr(release_wait, "run_services", run_services)
    answer_decision(coordinator, "UNNEEDED", "HEALTHY")
    assert "finished in" in compose("up", "-d").stderr


@pytest.mark.parametrize(
    ("state", "protections", "rollbacks"), [("DONE", [], 0), ("SKIPPED", [{"workload": "db"}], 0), ("SKIPPED", [], 1)]
)
def test_the_rollback_flag_never_downgrades_a_protected_service(coordinator, state, protections, rollbacks):
    answer_rollback(coordinator)
    answer_decision(coordinator, state, protections=protections)
    assert run(coordinator, "compose", "up", "-d", "--rollback-on-failure").exit_code == 10
    assert len(list_committed(coordinator)) == rollbacks


def test_a_reverted_image_is_built_again_until_it_has_been_deployed():
    image, variable = ({"changes": [{"service": "web", "fields": [field]}]} for field in ("image (pushed)", "env"))
    releases = [variable, {**image, "restored_number": 1, "auto_rollback": {"target_number": 1}}, image]
    assert list_reverted_images(ListReleasesResponse(releases=releases)) == {"web"}
    assert list_reverted_images(ListReleasesResponse(releases=[image, *releases])) == set()


def test_up_follows_a_release_that_replaces_its_undecided_release(coordinator):
    done, undecided = ({"target_number": 1, "state": f"AUTO_ROLLBACK_STATE_{name}"} for name in ("DONE", "MONITORING"))
    releases = [{"number": 3, "auto_rollback": done}, {"number": 2, "auto_rollback": undecided}]
    coordinator.answer(rpc_catalog.LIST_RELEASES, ListReleasesResponse(releases=releases))
    result = run(coordinator, "compose", "up", "-d")
    assert (result.exit_code, "release 3 was rolled back" in result.stderr) == (10, True)


def test_a_misspelled_setting_is_rejected(compose, folder):
    (folder / "compose.yaml").write_text(FILE + "x-cloudless: {safeRelease: false}")
    assert "did you mean safeReleases?" in compose("convert", code=2).stderr
    (folder / "compose.yaml").write_text(FILE + "x-cloudless:\n  safeReleases:true")
    assert "must be a mapping" in compose("convert", code=2).stderr


@pytest.mark.parametrize("state", ["WAITING", "MONITORING"])
@pytest.mark.parametrize(("ready", "outage"), [(0, "web is down; "), (1, "")])
def test_the_hint_for_a_pending_release_starts_with_the_rollback(coordinator, monkeypatch, state, ready, outage):
    deployed = SimpleNamespace(services={"web": Workload(summary={"desired": 1, "ready": ready})})
    monkeypatch.setattr(history, "read_deployed_project", lambda *_: deployed)
    answer_decision(coordinator, state)
    done = run(coordinator, "compose", "up", "-d", "--wait-timeout", "0.1")
    assert f"hint: {outage}run `cloudless compose rollback -p shop` to roll back now, if no data" in done.stderr
