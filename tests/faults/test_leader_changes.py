"""Backups and replication while the leader changes every few seconds."""

from __future__ import annotations

import time
from contextlib import closing, suppress

import pytest

from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.client.transport.rpc_catalog import GET_VOLUME, LIST_NODES, SET_BACKUP_TARGET, TRANSFER_LEADER
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.cluster_pb2 import TransferLeaderRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.volume_backup_pb2 import SetBackupTargetRequest
from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest
from tests.faults.rig.leading import pass_time
from tests.faults.rig.scenario import Need, scenario
from tests.integration.cluster import manifest_of
from tests.integration.stateful_workloads import Ledger
from tests.processes.capture.node import mounted_filesystem
from tests.restic_binary import needs_restic

TERM_S = 10
BACKUP_S = 120
BACKUP_AND_VERIFICATION_MAX_S = 420
_DUMP = f"echo started >>/mnt/dumps; for i in $(seq {BACKUP_S}); do head -c 1M /dev/urandom; sleep 1; done"
_CHECK = f"sleep {2 * TERM_S}; test $(wc -c) = {BACKUP_S << 20}"


@needs_restic
@scenario(84, needs=(Need.ROOT, Need.LOOP), budget_s=1200)
def test_backups_and_replication_continue_across_leader_changes(trial):
    if reason := check_pool_support(trial.root):
        pytest.skip(reason)
    (trial.root / "agent-disks").mkdir()
    with mounted_filesystem(trial.root / "agent-disks", "btrfs", 16_384) as disk, closing(trial.build()) as cluster:
        for agent in cluster.agents:
            agent.data_dir = disk / agent.name
            agent.settings["DATA_DIR"] = str(agent.data_dir)
        cluster.start(*cluster.processes)
        cluster.wait_ready()
        start_protected_writer(cluster)
        ledger = Ledger(cluster)
        ledger.enable(dump_command={"args": ["sh", "-c", _DUMP]}, check_command={"args": ["sh", "-c", _CHECK]})
        back_up_while_leaders_change(trial, ledger, "node")
        cluster.call(SET_BACKUP_TARGET, SetBackupTargetRequest(name="external", url=str(ledger.target)), timeout_s=180)
        back_up_while_leaders_change(trial, ledger, "external")


def start_protected_writer(cluster):
    def has_pools():
        nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
        return all("protect-volumes" in node.info.capabilities for node in nodes)

    def is_ready():
        with suppress(CloudlessError):
            return get_standby(cluster).state == "READY"

    cluster.until(has_pools, "both nodes support pools")
    volume = {"name": "data", "mountPath": "/mnt", "persistent": True, "protect": {"failover": "auto"}}
    command = ["sh", "-c", "while head -c 200k /dev/urandom >>/mnt/log; do sleep 1; done"]
    cluster.apply(manifest_of("db", command=command, volumes=[volume], securityContext={"runAsNonRoot": False}))
    cluster.until(is_ready, "the standby is ready")


def get_standby(cluster):
    return cluster.call(GET_VOLUME, GetVolumeRequest(name="db.data.0")).volume.standby


def back_up_while_leaders_change(trial, ledger, target):
    cluster, started_s = ledger.cluster, time.monotonic()
    transfer_at_s, terms, lag_max_s = started_s, set(), 0.0
    cluster.until(lambda: ledger.repository.target.startswith(target), "the repository is recorded")
    while not (repository := ledger.repository).verification.finished_at_ms:
        assert time.monotonic() - started_s < BACKUP_AND_VERIFICATION_MAX_S, repository
        assert (repository.backup.error, repository.backup.restarts, repository.verification.restarts) == ("", 0, 0)
        if time.monotonic() >= transfer_at_s:
            transfer_at_s += TERM_S
            with suppress(CloudlessError):  # the number of terms shows whether the transfers worked
                cluster.call(TRANSFER_LEADER, TransferLeaderRequest())
            terms.add(cluster.status().header.term)
        standby = get_standby(cluster)
        assert standby.state == "READY", standby
        lag_max_s = max(lag_max_s, standby.lag_s)
        pass_time(cluster, 1)
    trial.figure(f"{target}_terms", len(terms))
    trial.figure(f"{target}_verified_after_s", time.monotonic() - started_s)
    trial.figure(f"{target}_standby_lag_max_s", lag_max_s)
    (snapshot,), dumps = repository.snapshots, ledger.rows.with_name("dumps")
    assert snapshot.verified_at_ms, repository
    assert dumps.read_text().split() == ["started"]
    assert len(terms) >= BACKUP_S // TERM_S
    dumps.unlink()
