"""The setup that `test_hosts` shares with other test modules."""

from __future__ import annotations

from tests.faults.hosts.service import build_manifest
from tests.faults.rig.scenario import Need

NEEDS = (Need.NETNS, Need.LOOP, Need.CGROUP, Need.HOSTS)
BUDGET_S = 700


def apply_workload(cluster, name, node, **spec):
    preferred = [{"key": "cloudless.io/node", "values": [node], "weight": 100}]
    manifest = build_manifest(name, placement={"affinity": {"nodes": {"preferred": preferred}}}, **spec)
    cluster.cli("workload", "apply", "-f", "-", "--wait", stdin=manifest)
    assert list(find_running_tasks(cluster, name)) == [node]


def find_running_tasks(cluster, workload):
    tasks = cluster.find_json("task", "list", "-w", workload) or ()
    return {task["desired"]["nodeId"]: task for task in tasks if task["state"] == "RUNNING"}
