"""Back up and verify a volume with real coordinators, agents and restic."""

import os
import subprocess

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from tests.backup_servers import s3_server, sftp_server
from tests.integration.cluster_pool import read_records
from tests.integration.cluster_spec import with_cluster
from tests.integration.stateful_workloads import BACKUP_CLUSTER, KEEP_ONE, VOLUME, Ledger
from tests.restic_binary import needs_restic

pytestmark = [pytest.mark.integration, pytest.mark.root, needs_restic, with_cluster(BACKUP_CLUSTER)]


@pytest.fixture
def ledger(cluster):
    return Ledger(cluster)


def test_backup_is_verified_on_another_node_and_plain_restic_restores_it(ledger):
    cluster = ledger.cluster
    ledger.enable(check_command={"args": ["grep", "-q", "row", "/mnt/rows"]})
    snapshot, volume = ledger.wait_until_verified(), ledger.volume
    assert snapshot.verified_on != volume.node_id, cluster.tail("coordinator-1")
    assert (volume.last_backup_at_ms, volume.last_verified_at_ms) == (snapshot.captured_at_ms, snapshot.verified_at_ms)
    ledger.wait_for_write()

    key = cluster.call(rpc_catalog.REVEAL_RECOVERY_KEY, pb.RevealRecoveryKeyRequest()).recovery_key
    path = cluster.processes[snapshot.verified_on].data_dir / "backup-repositories/volumes/default"
    # The leader may hold an exclusive lock, because it checks and prunes the repository next.
    command = ["restic", "--no-cache", "--no-lock", "-r", path / ledger.repository.id, "dump", "latest", "/volume/rows"]
    assert subprocess.check_output(command, env={**os.environ, "RESTIC_PASSWORD": key}).startswith(b"row\n")
    logs = (process.log.read_bytes() for process in cluster.processes.values())
    assert key.encode() not in b"".join((*logs, *read_records(cluster).values()))


@pytest.mark.slow
def test_failed_commands_and_an_unmounted_target_are_reported(ledger):
    ledger.add_target()
    ledger.enable(
        dump_command={"args": ["cat", "/mnt/rows"]},
        restore_command={"args": ["sh", "-c", "cat > /mnt/rows"]},
        check_command={"args": ["grep", "-q", "row", "/mnt/rows"]},
    )
    assert ledger.wait_until_verified().method == "dump"
    failing = {"args": ["sh", "-c", "echo no such table >&2; exit 3"]}
    ledger.enable(dump_command=failing, check_command=failing)
    assert "no such table" in ledger.run("verification")
    assert "no such table" in ledger.run()
    kinds = {problem.kind for problem in ledger.cluster.status().cluster_problems}
    assert {"volume-backup-failed", "volume-backup-unverified"} <= kinds

    ledger.target.rename(ledger.target.with_name("unmounted"))
    ledger.target.mkdir()
    assert "mount" in ledger.run()
    assert not list(ledger.target.iterdir())
    assert [snapshot.damage for snapshot in ledger.repository.snapshots] == [""]


@pytest.mark.slow
@pytest.mark.parametrize("server", [s3_server, sftp_server])
def test_backups_in_a_remote_target_expire_and_can_be_deleted(ledger, tmp_path, server):
    cluster = ledger.cluster
    with server(tmp_path / "server") as access:
        if access.ssh_private_key:
            ledger.add_target(url=access.location, credentials={"ssh_private_key": access.ssh_private_key})
        else:
            endpoint = access.location.removeprefix("s3:").partition("/backups")[0]
            credentials = {name: getattr(access, name) for name in ("s3_access_key_id", "s3_secret_access_key")}
            ledger.add_target(url="s3://backups/prefix", s3_endpoint=endpoint, credentials=credentials)
        ledger.enable(verify_interval_s=0, **KEEP_ONE)
        first = ledger.wait_until_verified()
        assert not ledger.run()
        ledger.wait_until_pruned()
        assert ledger.wait_until_verified().id != first.id

        disable = pb.DisableVolumeBackupsRequest(namespace="default", volume=VOLUME)
        cluster.call(rpc_catalog.DISABLE_VOLUME_BACKUPS, disable)
        cluster.call(rpc_catalog.DELETE_VOLUME_BACKUPS, pb.DeleteVolumeBackupsRequest(volume=VOLUME, all=True))
        listing = (rpc_catalog.LIST_VOLUME_BACKUPS, pb.ListVolumeBackupsRequest())
        cluster.until(lambda: not cluster.call(*listing).repositories, "the repository is deleted")
