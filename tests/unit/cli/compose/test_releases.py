"""The commands that list, restore and create releases."""

import json

import pytest
import yaml

from cloudless.client.compose import project_apply, up
from cloudless.client.transport import rpc_catalog
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.artifacts.index_encoding import encode_index
from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1 import artifact_pb2, release_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, hold, service, write
from tests.unit.cli.compose.releases_fixtures import HISTORY, answer_apply, answer_rollback, list_committed


def test_history_lists_the_releases_without_a_compose_file(coordinator, compose):
    history = release_pb2.ListReleasesResponse(releases=HISTORY.releases)
    history.releases[0].created_by = "person/ann"
    coordinator.answer(rpc_catalog.LIST_RELEASES, history)
    _, newest, oldest = compose("-p", "shop", "history").stdout.splitlines()
    assert (newest.split()[:2], newest.split()[-3:]) == (["2", "FAILED"], ["ann", "changed", "web"])
    assert "web changed: environment" in compose("-p", "shop", "history", "-o", "wide").stdout
    assert oldest.endswith("deployed before releases were recorded")
    assert json.loads(compose("-p", "shop", "history", "-o", "json").stdout)[0]["reason"] == "web keeps crashing"


def test_a_rollback_commits_the_release_that_it_has_previewed(coordinator, compose):
    answer_rollback(coordinator)
    assert compose("-p", "shop", "rollback", "--dry-run").stdout == "release 1 would be restored as release 3\n"
    assert not list_committed(coordinator)
    assert compose("-p", "shop", "rollback").stdout == "release 1 restored as release 3\n"
    (request,) = list_committed(coordinator)
    assert (request.namespace, request.number, request.if_newest_number) == ("shop", 1, 2)


def test_a_volume_change_requires_a_confirmation(coordinator, compose):
    answer_rollback(coordinator, volume_changes=["service db would use volume old"])
    refusal = compose("-p", "shop", "rollback", "--yes", code=5).stderr
    assert refusal.count("service db would use volume old") == 1
    assert "add --accept empty-volume" in refusal
    compose("-p", "shop", "rollback", "--accept=empty-volume")
    assert list(list_committed(coordinator)[0].accepted_volume_changes) == ["service db would use volume old"]


def test_a_database_downgrade_requires_a_confirmation(coordinator, compose):
    answer_rollback(coordinator, notes=["db would run MySQL 8.0"], risks=["db would run MySQL 8.0"])
    assert compose("-p", "shop", "rollback", "--yes", code=5).stderr.count("db would run MySQL 8.0") == 1
    assert not list_committed(coordinator)
    compose("-p", "shop", "rollback", "--accept=database-version")


def test_a_rollback_fails_if_another_command_removes_the_service(coordinator, cluster):
    answer_rollback(coordinator, changes=[{"service": "web", "action": "changed"}])
    hold(coordinator)
    done = run(coordinator, "compose", "-p", "shop", "rollback")
    assert (done.exit_code, done.stdout) == (10, "")
    assert "another command has removed service web" in done.stderr


def test_a_rollback_fails_if_another_release_replaces_it(coordinator, cluster):
    answer_rollback(coordinator)
    coordinator.answer(rpc_catalog.LIST_RELEASES, rpc_catalog.LIST_RELEASES.response(releases=[{"number": 4}]))
    done = run(coordinator, "compose", "-p", "shop", "rollback")
    assert done.exit_code == 10
    assert "another command has created release 4" in done.stderr


@pytest.mark.parametrize(("current", "synced"), [(["a"], ["site"]), (["a", "added"], [])])
def test_a_writable_folder_is_restored_only_if_no_file_would_be_deleted(coordinator, compose, current, synced):
    def inspect(request):
        paths = current if request.digest == "new" else ["a"]
        files = (Entry(path=path, kind=EntryKind.FILE, mode=0o644, sha256="0" * 64) for path in paths)
        return [
            artifact_pb2.ArtifactData(
                data=encode_index((Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o755), *files))
            )
        ]

    answer_rollback(coordinator, folder_changes=[{"name": "site", "current_digest": "new", "restored_digest": "old"}])
    coordinator.answer(rpc_catalog.INSPECT_ARTIFACT, inspect)
    compose("-p", "shop", "rollback", code=0 if synced else 5)
    done = compose("-p", "shop", "rollback", "--accept=partial-rollback")
    assert list(list_committed(coordinator)[0].synced_folders) == synced
    assert ("would delete added" in done.stderr) is (not synced)


def test_up_sends_its_restarts_and_starts_with_the_apply(coordinator, cluster, compose):
    job, web = service("migrate", replicas=1, image="app"), service("web", image="app")
    job.summary.state = "COMPLETED"
    web.record.annotations[STOPPED_ANNOTATION] = "1"
    hold(coordinator, job, web)
    answer_apply(coordinator)
    after_job = {"migrate": {"condition": "service_completed_successfully"}}
    write({"migrate": {"image": "app"}, "web": {"image": "app", "depends_on": after_job}})
    assert "created release 2" in compose("up", "-d").stderr
    (request,) = (request for request in asked(coordinator, rpc_catalog.APPLY_WORKLOAD) if not request.dry_run)
    assert request.compose == workload_pb2.ComposeStartup(restarts=[{"workload": "migrate"}], starts=["web"])
    assert [manifest["spec"].get("replicas", 1) for manifest in yaml.safe_load_all(request.manifest)] == [1, 0]
    assert not asked(coordinator, rpc_catalog.UPDATE_ROLLOUT)


def test_restarts_that_do_not_fit_in_the_apply_are_sent_separately(coordinator, cluster, compose):
    hold(coordinator, service("web", image="app"))
    answer_apply(coordinator, fits_restarts=False)
    write({"web": {"image": "app"}})
    assert "created release 2" in compose("up", "-d", "--force-recreate").stderr
    assert [request.name for request in asked(coordinator, rpc_catalog.UPDATE_ROLLOUT)] == ["web"]


@pytest.fixture
def failing_project(coordinator, cluster, monkeypatch):
    def fail(*_):
        raise RolloutFailed("web keeps crashing", hint="see the logs")

    monkeypatch.setattr(project_apply, "run_services", fail)
    answer_apply(coordinator)
    answer_rollback(coordinator)
    coordinator.answer(rpc_catalog.LIST_RELEASES, HISTORY)
    write({"web": {"image": "app"}})


def deploy_with_rollback(coordinator, *arguments):
    done = run(coordinator, "compose", "up", "-d", "--rollback-on-failure", *arguments)
    assert done.exit_code == 10
    return done.stderr


def test_up_rolls_back_the_release_that_it_has_created_and_still_fails(coordinator, failing_project):
    stderr = deploy_with_rollback(coordinator)
    preview, committed = asked(coordinator, rpc_catalog.RESTORE_RELEASE)
    assert (preview.if_newest_number, committed.if_newest_number, committed.dry_run) == (2, 2, False)
    assert "web keeps crashing" in stderr
    assert "release 2 was rolled back, and release 1 is running again" in stderr
    assert "compose rollback" not in stderr


def test_up_does_not_roll_back_if_it_has_created_no_release(coordinator, failing_project):
    answer_apply(coordinator, release=0)
    assert "nothing is rolled back" in deploy_with_rollback(coordinator)
    assert not asked(coordinator, rpc_catalog.RESTORE_RELEASE)


def test_up_never_confirms_the_volume_changes_of_its_rollback(coordinator, failing_project):
    answer_rollback(coordinator, volume_changes=["service db would use volume old"])
    stderr = deploy_with_rollback(coordinator, "--yes")
    assert "release 2 was not rolled back" in stderr
    assert "service db would use volume old" in stderr
    assert not list_committed(coordinator)


def test_a_failed_deployment_names_the_rollback_command(coordinator, failing_project):
    done = run(coordinator, "compose", "up", "-d")
    assert done.exit_code == 10
    assert "run `cloudless compose rollback -p shop` to undo release 2" in done.stderr
    assert not asked(coordinator, rpc_catalog.RESTORE_RELEASE)


def test_stop_cancels_a_pending_start_and_keeps_the_replica_count(cluster, compose):
    write({"web": {"image": "app", "deploy": {"replicas": 3}}})
    compose("up", "-d")
    compose("stop")
    stopped = cluster.workloads["shop", "web"]["metadata"]["annotations"].copy()
    cluster.workloads["shop", "web"]["metadata"]["annotations"][PENDING_START_ANNOTATION] = "db"
    compose("stop")
    assert cluster.workloads["shop", "web"]["metadata"]["annotations"] == stopped
    assert stopped[STOPPED_ANNOTATION] == "3"


@pytest.mark.parametrize(("arguments", "is_deleted"), [((), False), (("-v", "web"), False), (("-v",), True)])
def test_only_down_with_volumes_for_the_whole_project_deletes_the_history(coordinator, compose, arguments, is_deleted):
    hold(coordinator, service("web"))
    coordinator.answer(rpc_catalog.DELETE_RELEASES, release_pb2.DeleteReleasesResponse(deleted=2))
    done = compose("-p", "shop", "down", *arguments)
    assert ("deleted the project's history of 2 releases" in done.stderr) is is_deleted


@pytest.mark.parametrize(("step", "continues"), [("upload_folders", False), ("wait_for_services", True)])
def test_an_interrupted_up_reports_whether_the_deployment_continues(coordinator, cluster, monkeypatch, step, continues):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    monkeypatch.setattr(up, step, interrupt)
    answer_apply(coordinator)
    write({"web": {"image": "app"}})
    done = run(coordinator, "compose", "up", "-d")
    assert (done.exit_code, "the deployment continues in the cluster" in done.stderr) == (130, continues)


def test_an_interruption_just_after_the_release_was_created_reports_that_it_continues(
    coordinator, cluster, monkeypatch
):
    def report(message):
        original(message)
        if message == "created release 2":
            raise KeyboardInterrupt

    original = project_apply.report
    monkeypatch.setattr(project_apply, "report", report)
    answer_apply(coordinator)
    write({"web": {"image": "app"}})
    done = run(coordinator, "compose", "up", "-d")
    assert (done.exit_code, done.stderr.count("the deployment continues in the cluster")) == (130, 1)


def test_up_and_history_name_the_services_that_were_killed_during_a_release(coordinator, cluster, monkeypatch):
    kills = [{"namespace": "shop", "service": "redis", "node_id": "n1"}, {"node_id": "n1"}]
    history = release_pb2.ListReleasesResponse(project="shop", releases=[{"number": 2, "memory_kills": kills}])
    monkeypatch.setattr(
        project_apply, "run_services", lambda *_: coordinator.answer(rpc_catalog.LIST_RELEASES, history)
    )
    answer_apply(coordinator)
    write({"web": {"image": "app"}})
    own, other = (
        f"{name} was killed for lack of memory on node n1" for name in ("redis", "a service of another project")
    )
    done = run(coordinator, "up")
    assert f"{own} during the release, and may have lost unsaved data" in done.stderr
    assert (done.stderr.count(own), done.stderr.count(other)) == (1, 1)
    assert "Project shop is deployed but memory ran out; see the warning above." in done.stderr
    assert f"{own}; {other}" in run(coordinator, "compose", "history").stdout
    assert "memory" not in run(coordinator, "up").stderr.rpartition("Project shop")[2]
