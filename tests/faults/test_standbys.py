"""Failover of a protected volume on hosts with systemd, Docker and pool files."""

from __future__ import annotations

import time

from tests.faults.hosts.cluster import HostCluster
from tests.faults.hosts_fixtures import BUDGET_S, NEEDS, apply_workload, find_running_tasks
from tests.faults.rig.scenario import scenario
from tests.waiting import wait_until

VOLUME = "db.data.0"
RECOVERY_WITHIN_S = 45
LOSS_MAX_S = 15
_AGENT_DIR = "/var/lib/cloudless-agent"
_WRITER = "while date +%s >>/data/log; do sync /data/log; sleep 1; done"


@scenario(83, needs=NEEDS, budget_s=BUDGET_S)
def test_a_protected_volume_fails_over_after_a_power_cut(trial):
    cluster = HostCluster(trial)
    cluster.start()
    volumes = [{"name": "data", "mountPath": "/data", "persistent": True, "protect": {"failover": "auto"}}]
    old = cluster.hosts[cluster.cli("cluster", "leader", "-o", "name").strip().split("/")[-1]]
    apply_workload(cluster, "db", old.name, command=["sh", "-c", _WRITER], volumes=volumes)
    cluster.cli("volume", "protect", VOLUME, "--wait")
    wait_until(lambda: len(read_write_times(cluster)) > LOSS_MAX_S + 5, period_s=2)

    old.cut_power()
    cut_at_s = time.time()
    wait_until(lambda: find_running_tasks(cluster, "db").keys() - {old.name}, period_s=2)
    wait_until(lambda: read_write_times(cluster)[-1] > cut_at_s, period_s=1)
    written = read_write_times(cluster)
    kept = [time_s for time_s in written if time_s <= cut_at_s]
    downtime_s, lost_s = written[len(kept)] - cut_at_s, cut_at_s - kept[-1]
    trial.figure("downtime_s", downtime_s)
    trial.figure("lost_writes_s", lost_s)
    assert downtime_s <= RECOVERY_WITHIN_S
    assert lost_s <= LOSS_MAX_S

    old.switch_on()
    wait_until(lambda: (cluster.find_json("node", "get", old.name) or {}).get("phase") == "READY", period_s=2)
    (copy,) = (volume for volume in cluster.find_json("volume", "list") if volume["state"] == "COPY")
    displaced = list(map(int, old.run(f"cat {_AGENT_DIR}/volumes/{copy['id']}/log").split()))
    assert displaced[: len(kept)] == kept
    assert displaced[-1] <= cut_at_s, "the old writer must not start again"
    check_reboot_sends_increment(cluster)


def check_reboot_sends_increment(cluster):
    cluster.cli("volume", "protect", VOLUME, "--wait")
    host = cluster.hosts[find_volume(cluster)["nodeId"]]
    created_at = host.run(f"stat -c %w {_AGENT_DIR}/volumes/{find_volume(cluster)['id']}/log")
    assert created_at.strip() != "-"
    host.power_off("reboot")
    stopped_at_s = time.time()
    host.switch_on()
    host.wait_until_booted()
    wait_until(lambda: find_volume(cluster), period_s=1)
    volume = find_volume(cluster)
    assert volume["nodeId"] != host.name
    log = f"$(ls {_AGENT_DIR}/pool/snapshots/{volume['id']}@*/data/volume/log | tail -1)"
    wait_until(lambda: int(host.run(f"tail -1 {log}", check=False) or 0) > stopped_at_s, period_s=1)
    copied = list(map(int, host.run(f"cat {log}").split()))
    assert host.run(f"stat -c %w {log}") == created_at, "a full copy has created the file again"
    assert read_write_times(cluster)[: len(copied)] == copied
    cluster.cli("volume", "protect", VOLUME, "--wait")
    assert find_volume(cluster)["standby"]["nodeId"] == host.name


def find_volume(cluster):
    return next((volume for volume in cluster.find_json("volume", "list") or () if volume["state"] != "COPY"), None)


def read_write_times(cluster):
    return list(map(int, cluster.cli("workload", "exec", "db", "--", "cat", "/data/log").split()))
