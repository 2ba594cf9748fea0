"""The CLI backs up, restores and exports the volumes of a running task, with real agents and restic."""

import json
from dataclasses import replace

import pytest

from cloudless.adapters.btrfs.support import check_pool_support
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import declare_cluster, move_agents_to, start_cluster, with_cluster
from tests.integration.stateful_workloads import BACKUP_CLUSTER, start_database
from tests.integration.timers import FAST_NODE_TIMEOUT
from tests.live_files import glob_live
from tests.processes.capture.node import mounted_filesystem
from tests.restic_binary import needs_restic

pytestmark = [pytest.mark.integration, pytest.mark.root, needs_restic, with_cluster(BACKUP_CLUSTER)]


@pytest.fixture
def database(cluster):
    return start_database(cluster)


@pytest.fixture
def btrfs_database(tmp_path):
    if reason := check_pool_support(tmp_path):
        pytest.skip(reason)
    with mounted_filesystem(tmp_path, "btrfs", 8192) as disk, declare_cluster(BACKUP_CLUSTER, tmp_path) as cluster:
        move_agents_to(disk, cluster)
        start_cluster(cluster)
        yield start_database(cluster)


def test_a_backup_is_restored_and_the_previous_data_can_be_exported_and_imported(database):
    database.run("backup run data --wait")
    database.deploy("2")
    database.expect("12")
    database.deploy("3")
    database.expect("123")
    previous_id = database.get_volume()["id"]
    assert "rows" in database.run("backup files data")
    assert database.download("data rows") == "1\n"
    assert "`cloudless backup restore data --undo`" in database.run("backup restore data -y")
    database.expect("13")
    assert "nothing was changed" in database.run("backup restore data -y --wait")
    assert database.export("data") == "13"
    assert database.export(f"data --id {previous_id}") == "123"
    database.run(f"volume import imported -f {database.cluster.root}/data.tar.gz")
    restored_id = database.get_volume()["id"]
    assert f"--id {restored_id}" in database.run("backup restore data --undo -y --wait")
    database.expect("1233")
    assert "already uses" in database.run("backup restore data --undo --wait")
    assert database.export(f"data --id {restored_id}") == "13"
    database.run("backup run data --wait")
    assert database.download("data rows").split() == list("1233")
    database.deploy("4", claim="imported")
    database.expect("1234")


def test_an_omitted_host_path_fails_a_backup_and_a_crashing_task_fails_a_restore(cluster):
    (uploads := cluster.root / "uploads").mkdir()
    volumes = [
        {"name": "data", "mountPath": "/mnt", "persistent": True, "claim": "data"},
        {"name": "uploads", "mountPath": "/srv", "hostPath": str(uploads)},
    ]
    command = ["sh", "-c", "[ ! -e /mnt/corrupt ] && touch /mnt/started && exec sleep 1000000"]
    cluster.apply(manifest_of("db", command=command, volumes=volumes, securityContext={"runAsNonRoot": False}))
    (started,) = cluster.until(lambda: glob_live(cluster.root, "**/volumes/*/data/started"), "the task starts")
    started.with_name("corrupt").touch()

    incomplete = run_cli(cluster, "backup", "run", "data")
    assert (incomplete.code, f"{uploads} of service db" in incomplete.text) == (9, True)
    assert "corrupt" in must(run_cli(cluster, "backup", "files", "data"))
    must(run_cli(cluster, "backup", "disable", "-n", "default", "--host-path", uploads))
    must(run_cli(cluster, "backup", "run", "data"))
    assert run_cli(cluster, "protect", "default", "--check").code == 1

    restored = run_cli(cluster, "backup", "restore", "data", "-y")
    assert (restored.code, "default/db does not start" in restored.text) == (10, True), restored.text


@pytest.mark.slow
@with_cluster(replace(BACKUP_CLUSTER, timers=FAST_NODE_TIMEOUT))
def test_a_restore_survives_the_loss_of_the_node_and_a_crash_of_the_leader(database):
    cluster, old = database.cluster, database.get_volume()
    database.add_target()
    for line in ("enable --all", "run data --wait", "verify data --wait", "status -o wide", "target list"):
        database.run(f"backup {line}")
    cluster.kill(old["nodeId"])
    cluster.until(lambda: "cloudless backup restore data" in run_cli(cluster, "status").text, "advice to restore")
    database.run("backup restore data -y --no-wait")
    cluster.kill("coordinator-1")
    cluster.start("coordinator-1")
    cluster.wait_formed()
    database.run("backup restore data -y --wait")
    database.expect("11")
    assert cluster.task_pids(old["nodeId"])
    cluster.start(old["nodeId"])
    cluster.until(lambda: not cluster.task_pids(old["nodeId"]), "the old task has stopped")
    assert "COPY" in database.run("volume list")
    assert "replaced" in database.run("backup list")
    assert database.export(f"data --id {old['id']}") == "1"


@pytest.mark.slow
def test_a_dump_restores_a_deleted_volume_only_through_a_successful_command(database):
    database.add_target()
    database.run("backup enable data --dump-command 'cat /mnt/rows'")
    database.run("backup run data --wait")
    database.run("backup restore data --as file --wait")
    assert database.export("file", member="dump") == "1"
    database.run("backup enable data --restore-command 'echo broken; exit 3'")
    backup_id = database.run("backup list data -o name").split()[0]
    database.run("workload scale db 0 --wait")
    database.run("volume delete data --purge -y")
    assert database.download("data") == "1\n"
    failed = run_cli(database.cluster, "backup", "restore", "data", "--id", backup_id, "-y", "--wait")
    assert (failed.code != 0, "broken" in failed.text) == (True, True)
    database.deploy("2")
    database.cluster.until(lambda: "db cannot start" in run_cli(database.cluster, "status").text, "the task waits")
    assert "RESTORE_FAILED" in database.run("volume list")
    database.run("backup enable data --restore-command 'cat > /mnt/rows'")
    database.run(f"backup restore data --id {backup_id} -y --wait")
    database.expect("12")
    database.run("backup disable data")
    database.run("backup delete data --all -y --wait")
    assert not database.run("backup list data -o name")


@pytest.mark.slow
def test_a_protected_volume_gets_a_standby_again_after_an_undo(btrfs_database):
    database = btrfs_database
    database.run("volume protect data --failover manual --wait")
    database.cluster.until(lambda: database.get_volume()["standby"]["state"] == "READY", "the standby is ready")
    database.run("backup run data --wait")
    database.deploy("2")
    database.cluster.until(lambda: "2" in database.seen.read_text(), "the new version runs")
    rows = database.seen.read_text().split()
    database.run("backup restore data -y --wait")
    database.run("backup restore data --undo -y --wait")
    database.expect([*rows, "2"])
    database.cluster.until(lambda: database.get_volume()["standby"]["state"] == "READY", "the standby is ready again")


@pytest.mark.slow
def test_the_cluster_state_is_stored_again_after_an_undo(database):
    def read_recovery():
        return json.loads(must(run_cli(database.cluster, "backup", "status", "-o", "json")))["recovery"][0]

    def wait_for_state():
        database.cluster.until(lambda: read_recovery()["recoverable"] == "YES", "the cluster is recoverable")
        return int(read_recovery()["stateSavedAtMs"])

    database.add_target()
    for line in ("run data --wait", "restore data -y --wait", "run data --wait"):
        database.run(f"backup {line}")
    saved_at_ms = wait_for_state()
    database.run("backup restore data --undo -y --wait")
    assert wait_for_state() > saved_at_ms
