"""Runs, backups and restores report their failures, and reject arguments that would select the wrong data."""

from datetime import UTC, datetime

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import BackupError, InvalidSpec, RolloutFailed
from tests.unit.cli.volume_backups_fixtures import answer, restoring
from tests.unit.client.api.collections_fixtures import NOON, NOON_MS


def test_a_failed_run_raises_and_keeps_its_exit_code(cluster, coordinator):
    answer(coordinator, rpc.START_RUN, number=2)
    answer(coordinator, rpc.LIST_RUNS, runs=[{"number": 2, "state": "PENDING"}])
    with pytest.raises(InvalidSpec, match="single string"):
        cluster.runs.start("shop/report", "--all")
    run = cluster.runs.start("shop/report", ["--all"])
    assert (run.namespace, run.exit_code, coordinator.requests[0].args) == ("shop", None, ["--all"])
    answer(coordinator, rpc.LIST_RUNS, runs=[{"number": 2, "state": "FAILED", "exit_code": 3}])
    with pytest.raises(RolloutFailed):
        cluster.runs.wait(run)
    assert [run.exit_code for run in cluster.runs.list("shop/report")] == [3]


def test_a_backup_is_returned_only_if_it_succeeded(cluster, coordinator):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    repository = {"snapshots": [{"id": "old"}, {"id": "new", "captured_at_ms": NOON_MS}]}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository, "state": "ACTIVE"}])
    backup = cluster.backups.run("data")
    assert (backup.id, backup.state, backup.current, backup.captured_at) == ("new", "UNVERIFIED", True, NOON)
    assert cluster.backups.list()[-1] == backup
    omitted = [{"workload": "db", "path": "/srv/db"}]
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository}], omitted_host_paths=omitted)
    with pytest.raises(BackupError, match="/srv/db of service db"):
        cluster.backups.run("data")
    info = {"repository": repository, "target_failed": True, "target_warning": "the state is missing"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[info])
    with pytest.raises(BackupError, match="is stored, but the state is missing"):
        cluster.backups.run("data")
    repository["backup"] = {"error": "the target is full"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository}])
    with pytest.raises(BackupError, match="the target is full"):
        cluster.backups.run("data")


@pytest.mark.parametrize(("at", "at_ms"), [(None, 0), (NOON, NOON_MS), (datetime.fromtimestamp(0, UTC), 1)])
def test_a_restore_waits_for_its_result_unless_the_timeout_is_zero(cluster, coordinator, at, at_ms):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, order="o", volumes=[restoring()])
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[restoring("FAILED", message="bad pack")])
    (volume,) = cluster.backups.restore("data", at=at, timeout=0)
    assert (volume.state, coordinator.requests[-1].at_ms) == ("RESTORING", at_ms)
    with pytest.raises(BackupError, match="bad pack"):
        cluster.backups.restore("data")


def test_a_restore_fails_if_its_workload_does_not_start(cluster, coordinator):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, order="o", volumes=[restoring()])
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[restoring("COMPLETED")])
    record = {"name": "db", "spec": {"volumes": [{"persistent": True, "claim": "data"}]}}
    answer(coordinator, rpc.LIST_WORKLOADS, workloads=[{"record": record, "summary": {"desired": 1}}])
    answer(coordinator, rpc.GET_ROLLOUT, crashes=3, crashing="exit code 1")
    with pytest.raises(RolloutFailed, match="default/db does not start: exit code 1"):
        cluster.backups.restore("data")


@pytest.mark.parametrize(
    "arguments",
    [{"new_name": ""}, {"backup_id": ""}, {"at": NOON.replace(tzinfo=None)}, {"at": NOON, "backup_id": "a"}],
)
def test_an_unclear_selection_sends_no_request(cluster, coordinator, arguments):
    with pytest.raises(InvalidSpec):
        cluster.backups.restore("data", **arguments)
    assert coordinator.requests == []
