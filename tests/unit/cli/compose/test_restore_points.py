"""What `up`, `history` and `rollback --with-data` report about restore points."""

import json

import pytest

from cloudless.client.compose import project_apply
from cloudless.client.compose.releases import data_rollback, release_wait
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Unavailable
from cloudless.rpc.v1.release_pb2 import ListReleasesResponse, RestoreReleaseResponse
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked
from tests.unit.cli.compose.releases_fixtures import answer_apply, answer_rollback

TAKEN = {"state": "POINT_STATE_TAKEN", "volumes": ["data"], "workloads": ["web"], "snapshot_id": "s"}
FAILED = {"state": "POINT_STATE_FAILED", "error": "the disk is full", "workloads": ["web"]}
WITH_DATA = ("-p", "shop", "rollback", "--with-data")


@pytest.fixture(autouse=True)
def _project(coordinator, cluster, folder):
    (folder / "compose.yaml").write_text("services: {web: {image: app}}\n")
    answer_apply(coordinator)


@pytest.fixture
def running(monkeypatch):
    def run_services(client, observed, plan, timeout_s, should_stop=lambda: False, *_, **__):
        should_stop()

    monkeypatch.setattr(release_wait, "run_services", run_services)
    monkeypatch.setattr(project_apply, "run_services", run_services)


def answer_histories(coordinator, *histories):
    """Return each history once after the first change, and the last one from then on."""
    remaining = list(histories)

    def answer(request):
        writes = (rpc_catalog.APPLY_WORKLOAD, rpc_catalog.RESTORE_RELEASE_WITH_DATA)
        if all(sent.dry_run for rpc in writes for sent in asked(coordinator, rpc)):
            return ListReleasesResponse()
        history = remaining.pop(0) if len(remaining) > 1 else remaining[0]
        if isinstance(history, Exception):
            raise history
        return ListReleasesResponse(project="shop", **history)

    coordinator.answer(rpc_catalog.LIST_RELEASES, answer)


def release(state=None, point=TAKEN, **fields):
    rollback = {"auto_rollback": {"target_number": 1, "state": f"AUTO_ROLLBACK_STATE_{state}"}} if state else {}
    return {"number": 2, "restore_point": point, **rollback, **fields}


def progress(phase, **fields):
    order = {"order": "o", "phase": f"DATA_ROLLBACK_PHASE_{phase}", "target_number": 1, "replaced_number": 2}
    return {"data_rollback": order | fields}


def answer_data_rollback(coordinator, reverted_s=700, **fields):
    data = {"order": "o", "point_number": 2, "volumes": ["db", "media"], "stopped_services": ["db", "web"]}
    data |= {"captured_at_ms": 1_800_000_000_000, "reverted_s": reverted_s}
    response = RestoreReleaseResponse(
        restored_number=1, replaced_number=2, number=3, data=data, notes=["a note"], **fields
    )
    coordinator.answer(rpc_catalog.RESTORE_RELEASE_WITH_DATA, response)


def list_committed(coordinator):
    return [request for request in asked(coordinator, rpc_catalog.RESTORE_RELEASE_WITH_DATA) if not request.dry_run]


def up(coordinator, *options):
    done = run(coordinator, "compose", "up", "-d", *options)
    return done.exit_code, " ".join(done.stderr.split())


@pytest.mark.parametrize("state", ["UNNEEDED", None])
@pytest.mark.parametrize(
    ("point", "line"),
    [
        (TAKEN, "created a restore point of volume data"),
        (TAKEN | {"omitted": ["media"]}, "of volume data, without volume media (too large to copy)"),
        (FAILED, "this release has no restore point: the disk is full"),
    ],
)
def test_up_reports_the_point_once(coordinator, running, state, point, line):
    pending = release(state and "MONITORING", {"state": "POINT_STATE_PENDING"})
    answer_histories(coordinator, {"releases": [pending]}, {"releases": [release(state, point)]})
    code, output = up(coordinator)
    assert (code, output.count(line)) == (0, 1)


@pytest.mark.parametrize("state", ["DONE", None])
def test_up_exits_with_5_if_a_required_point_fails(coordinator, running, state):
    answer_histories(coordinator, {"releases": [release(state, FAILED | {"is_required": True})]})
    code, output = up(coordinator)
    assert code == 5
    assert "nothing was changed, because the restore point of release 2 cannot be created: the disk is full" in output
    assert "`x-cloudless: {rollout: {requireSnapshot: false}}` for service web" in output


def test_up_follows_an_automatic_restore_of_the_data(coordinator, running):
    restoring = {"releases": [release("WAITING")], **progress("DRAINING", is_automatic=True)}
    rollback = release("DONE", number=3, restored_number=1, restored_point_number=2)
    answer_histories(coordinator, *[restoring] * 3, {"releases": [rollback, release("DONE")]})
    code, output = up(coordinator)
    assert code == 10
    assert "restoring the data: holding requests" in output
    assert "release 1 is running again; the data was restored too, and nothing was lost" in output
    assert "if no data is being migrated" not in output


@pytest.mark.parametrize("state", ["DONE", "SKIPPED"])
def test_up_prints_the_data_warning_instead_of_claiming_success(coordinator, running, state):
    warning = {"number": 2, "message": "release 2 may have changed volume data", "fix": "Run `repair`."}
    answer_histories(coordinator, {"releases": [release(state)], "data_warning": warning})
    code, output = up(coordinator)
    assert code == 10
    assert "release 2 may have changed volume data; run `repair`" in output
    assert "running again" not in output


def test_history_shows_points_and_restored_data(coordinator, compose):
    rollback = release(number=4, restored_number=2, restored_point_number=3)
    releases = [rollback, release(number=3, point=TAKEN | {"snapshot_id": ""}), release(point=FAILED), {"number": 1}]
    coordinator.answer(rpc_catalog.LIST_RELEASES, ListReleasesResponse(releases=releases))
    header, *rows = compose("-p", "shop", "history").stdout.splitlines()
    assert [row[header.index("RESTORE POINT") :].split()[0] for row in rows] == ["replaced", "restored", "failed", "-"]
    assert rows[0].endswith("rollback to release 2, with data")


@pytest.mark.parametrize(("reverted_s", "period"), [(20, "minute"), (700, "12 minutes"), (90_000, "1d1h")])
def test_the_plan_says_what_is_reverted(coordinator, compose, reverted_s, period):
    answer_data_rollback(coordinator, reverted_s)
    done = compose(*WITH_DATA, "--dry-run")
    assert done.stdout == "release 1 with its data would be restored as release 3\n"
    for text in ("volumes db, media to 2027-01-15T08:00:00Z", f"last {period} are", "restore: db, web", "a note"):
        assert text in done.stderr
    assert json.loads(compose(*WITH_DATA, "--dry-run", "-o", "json").stdout)["data"]["volumes"] == ["db", "media"]
    assert not list_committed(coordinator)


def test_a_plain_rollback_also_restores_data_that_nobody_has_used(coordinator, compose):
    plan = RestoreReleaseResponse(restored_number=1, replaced_number=2, number=3, is_data_unused=True)
    coordinator.answer(rpc_catalog.RESTORE_RELEASE, plan)
    answer_data_rollback(coordinator, is_data_unused=True)
    answer_histories(coordinator, progress("COMPLETED"))
    done = compose("rollback")
    assert "nobody has used it since" in done.stderr
    assert done.stdout == "release 1 with its data restored as release 3\n"
    assert len(list_committed(coordinator)) == 1


def test_a_rollback_with_data_needs_a_confirmation(coordinator, compose):
    answer_data_rollback(coordinator)
    assert "add --yes" in compose(*WITH_DATA, code=5).stderr
    assert not list_committed(coordinator)


def test_a_rollback_with_data_is_followed_through_an_outage(coordinator, compose):
    answer_data_rollback(coordinator)
    answer_histories(coordinator, progress("PREPARING"), Unavailable("no leader"), progress("COMPLETED"))
    done = compose(*WITH_DATA, "--yes")
    (request,) = list_committed(coordinator)
    assert (request.number, request.if_newest_number) == (1, 2)
    assert "run `cloudless rollback --with-data --to 2 -p shop`" in done.stderr


@pytest.mark.parametrize(
    ("history", "code", "text"),
    [
        (progress("FAILED", message="node a is offline"), 5, "release 1 was not restored: node a is offline"),
        (progress("COMPLETED", order="other"), 10, "another command has changed the project"),
        (progress("STOPPING"), 3, "the rollback continues in the cluster"),
    ],
)
def test_an_unfinished_rollback_offers_no_undo(coordinator, history, code, text):
    answer_data_rollback(coordinator)
    answer_histories(coordinator, history)
    done = run(coordinator, "compose", *WITH_DATA, "--yes", "--wait-timeout", "0.1")
    assert done.exit_code == code
    assert text in done.stderr
    assert "--to 2" not in done.stderr


def test_an_interruption_leaves_the_rollback_to_the_cluster(coordinator, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    answer_data_rollback(coordinator)
    monkeypatch.setattr(data_rollback, "wait_for", interrupt)
    assert "the rollback continues in the cluster" in run(coordinator, "compose", *WITH_DATA, "--yes").stderr


def test_an_old_coordinator_is_not_asked_for_a_plain_rollback_instead(coordinator):
    answer_rollback(coordinator)
    done = run(coordinator, "compose", *WITH_DATA, "--yes")
    assert "cloudless upgrade" in done.stderr
    assert not asked(coordinator, rpc_catalog.RESTORE_RELEASE)


def answer_plan(coordinator, action):
    plans = [{"namespace": "shop", "name": "web", "action": action}]
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, rpc_catalog.PLAN_WORKLOAD.response(workloads=plans))
    response = rpc_catalog.PLAN_RESTORE_POINT.response(note="the release gets a point", warning="it does not fit")
    coordinator.answer(rpc_catalog.PLAN_RESTORE_POINT, response)


def test_only_a_plan_asks_for_the_point(coordinator, compose):
    answer_plan(coordinator, "changed")
    assert "point" not in compose("up", "-d").stderr
    assert "note: the release gets a point\nwarning: it does not fit" in run(coordinator, "compose", "plan").stderr


def test_a_plan_names_the_images_that_it_does_not_build(coordinator, folder):
    (folder / "compose.yaml").write_text("services: {web: {build: .}}\n")
    (folder / "Dockerfile").write_text("FROM scratch\n")
    answer_plan(coordinator, "changed")
    run(coordinator, "compose", "plan")
    assert asked(coordinator, rpc_catalog.PLAN_RESTORE_POINT)[0].built_workloads == ["web"]
