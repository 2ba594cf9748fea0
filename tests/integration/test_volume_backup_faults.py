"""Kill the agent, the leader or restic during each phase of a backup, and corrupt the data in the target."""

import os
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from cloudless.adapters.volume_backups.freezer import CGROUP_ROOT, is_frozen
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1.notification_pb2 import SetDestinationRequest
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.integration.stateful_workloads import AGENTS, KEEP_ONE, Ledger
from tests.live_files import glob_live
from tests.notification_receivers import Webhook
from tests.restic_binary import needs_restic
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.slow, needs_restic]

BULK_BYTES = 100 << 20
"""Enough data that each phase lasts long enough to be observed."""
RESTIC_COMMANDS = {"prepare": "snapshots", "upload": "backup", "verify": "restore", "prune": "prune"}
FAULTS = [
    *((phase, victim) for phase in ("stage", "freeze") for victim in ("agent", "leader")),
    *((phase, victim) for phase in RESTIC_COMMANDS for victim in ("agent", "leader", "restic")),
]


@pytest.fixture(scope="module")
def ledger(tmp_path_factory):
    with run_cluster(ClusterSpec(agents=AGENTS, tls=True), tmp_path_factory.mktemp("backup-faults")) as cluster:
        ledger = Ledger(cluster)
        ledger.rows.with_name("bulk").write_bytes(os.urandom(BULK_BYTES))
        ledger.add_target()
        ledger.enable(**KEEP_ONE)
        ledger.wait_until_verified()
        yield ledger


def list_task_cgroups(cluster, agent):
    lines = (line for pid in cluster.task_pids(agent) for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    entries = (line.split(":", 2)[1:] for line in lines)
    return {CGROUP_ROOT / controller / path[1:] for controller, path in entries if controller in ("", "freezer")}


def find_restic(process, command):
    for child in psutil.Process(process.pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if child.name() == "restic" and command in child.cmdline():
                return child
    return None


def run_until_phase(ledger, phase, agent, leader):
    """Start a backup and wait for a phase. Return its restic process, which is suspended so that the phase lasts."""
    cluster, locks = ledger.cluster, ledger.repository_path / "locks"
    cgroups, earlier_locks = list_task_cgroups(cluster, ledger.volume.node_id), set(locks.iterdir())
    ledger.request()
    if phase == "stage":
        return wait_until(lambda: any(ledger.rows.parents[1].glob(".backup-*/volume/bulk")))
    if phase == "freeze":
        return wait_until(lambda: any(map(is_frozen, cgroups)), period_s=0.001)
    parent = cluster.processes[agent if phase in ("upload", "verify") else leader]
    restic = cluster.until(lambda: find_restic(parent, RESTIC_COMMANDS[phase]), f"the {phase} phase")
    if phase in ("upload", "prune"):
        wait_until(lambda: {lock for lock in locks.iterdir() if "tmp" not in lock.name} - earlier_locks)
    restic.suspend()
    return restic


@pytest.mark.parametrize(("phase", "victim"), FAULTS)
def test_nothing_stays_frozen_and_the_next_backup_succeeds(ledger, phase, victim):
    cluster, earlier = ledger.cluster, ledger.wait_until_verified()
    agent, leader = earlier.verified_on if phase == "verify" else ledger.volume.node_id, cluster.leader()
    restic = run_until_phase(ledger, phase, agent, leader)
    if victim == "restic":
        restic.kill()
    else:
        cluster.kill(agent if victim == "agent" else leader)
        with suppress(psutil.NoSuchProcess):
            if restic is not None:
                restic.resume()
    ledger.wait_for_write()

    if victim == "agent":
        cluster.restart_agents(agent)
    elif victim == "leader":
        cluster.start(leader)
    cluster.wait_ready()
    assert not ledger.run()
    assert ledger.wait_until_verified().id != earlier.id
    ledger.wait_until_pruned()
    assert not ledger.repository.damage
    assert not glob_live(cluster.root, "agent-*/**/volumes/.backup-*")
    assert [task.observed.restarts for task in cluster.tasks("ledger", all=True)] == [0]


def test_corrupted_pack_is_detected_notified_and_repaired(ledger):
    cluster, earlier = ledger.cluster, ledger.wait_until_verified()
    with Webhook() as webhook:
        cluster.call(rpc_catalog.SET_DESTINATION, SetDestinationRequest(name="hook", url=webhook.url))
        pack = max(ledger.repository_path.glob("data/*/*"), key=lambda path: path.stat().st_size)
        with pack.open("r+b") as file:
            file.seek(pack.stat().st_size // 2)
            file.write(bytes(4096))
        assert ledger.run("verification")
        assert "volume-backup-damaged" in {problem.kind for problem in cluster.status().cluster_problems}
        cluster.until(lambda: "were damaged" in str(webhook.messages), "the notification arrives")
    assert ledger.wait_until_verified().id != earlier.id
    ledger.wait_until_pruned()
