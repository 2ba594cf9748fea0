"""A preview ends only for a lasting reason, and its record outlives its tasks and its data."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, HeldVolume, NodeCondition, PreviewRecord, TaskState, VolumeRecord
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE, POOL_FULL
from cloudless.core.previews.removal import find_end_reason, list_awaited_nodes, plan_removal_step
from tests.harness.builders import TestCluster, build_malformed, build_running_task, build_workload

NOW_MS = 1_000_000
PREVIEW = PreviewRecord(namespace="default", project="shop", expires_at_ms=NOW_MS + 1, deleting=True)
PREVIEW_KEY = keys.preview("default")
VOLUME_KEY = keys.volume("default", "data")
DATA = HeldVolume(id="current", namespace="default", name="data")


def build_cluster(*, has_task=True, **node_info):
    cluster = TestCluster()
    node = cluster.add_node("n1", **node_info)
    cluster.put(PREVIEW_KEY, PREVIEW)
    cluster.put(
        VOLUME_KEY, VolumeRecord(namespace="default", name="data", id=DATA.id, node_id="n1", agent_id=node.agent_id)
    )
    if has_task:
        cluster.add_workload(build_workload())
        for key, record in build_running_task("web"):
            cluster.put(key, record)
    return cluster


def take_step(cluster):
    """Commit the next step, if any, and return whether the volume's and the preview's records remain."""
    if change := plan_removal_step(cluster.machine, PREVIEW, NOW_MS):
        assert not cluster.commit([change])
    return [bool(cluster.machine.mod_revision(key)) for key in (VOLUME_KEY, PREVIEW_KEY)]


@pytest.mark.parametrize(
    ("kind", "age_ms", "directory", "ends"),
    [
        (DISK_PRESSURE, 9_999, DATA, False),
        (DISK_PRESSURE, 10_000, DATA, True),
        (INODE_PRESSURE, 10_000, DATA, True),
        (POOL_FULL, 10_000, DATA, False),
        (POOL_FULL, 10_000, replace(DATA, pooled=True, namespace="shop"), False),
        (POOL_FULL, 10_000, replace(DATA, pooled=True), True),
    ],
)
def test_a_preview_ends_if_the_disk_that_it_uses_stays_full(kind, age_ms, directory, ends):
    cluster = build_cluster(volumes=(directory,), conditions=(NodeCondition(kind=kind, since_ms=NOW_MS - age_ms),))
    cluster.add_node("unrelated", conditions=(NodeCondition(kind=DISK_PRESSURE),))
    assert bool(find_end_reason(cluster.machine, PREVIEW, NOW_MS)) == ends


def test_a_preview_ends_when_it_expires_or_the_cluster_is_restored():
    cluster = build_cluster()
    assert "expired" in find_end_reason(cluster.machine, PREVIEW, NOW_MS + 1)
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", automation_paused=True))
    assert "restored" in find_end_reason(cluster.machine, PREVIEW, NOW_MS)


def test_a_removed_node_ends_a_preview_but_an_unreadable_record_does_not():
    cluster = build_cluster()
    cluster.remove_node("n1")
    assert "has left" in find_end_reason(cluster.machine, PREVIEW, NOW_MS)
    cluster.set_reachable("n1", True)
    cluster._fold(100, [build_malformed(keys.node_info("n1"), 100)])
    assert find_end_reason(cluster.machine, PREVIEW, NOW_MS) == ""


def test_the_data_outlives_the_tasks_and_the_preview_outlives_the_workloads():
    cluster = build_cluster()
    assert take_step(cluster) == take_step(cluster) == [True, True]
    cluster.report("t1", TaskState.STOPPED)
    assert take_step(cluster) == take_step(cluster) == [False, True]
    cluster.delete(keys.workload("default", "web"))
    assert take_step(cluster) == [False, False]


def test_a_preview_remains_until_its_node_has_deleted_every_directory():
    copy = replace(DATA, id="copy")
    production = replace(DATA, id="production", namespace="shop")
    cluster = build_cluster(has_task=False, volumes=(DATA, copy, production))
    take_step(cluster)
    assert set(cluster.machine.nodes["n1"].spec.deleted_volumes) == {"current", "copy"}
    cluster.add_node("n1", volumes=(replace(DATA, id="late"),))
    assert take_step(cluster) == take_step(cluster) == [False, True]
    assert "late" in cluster.machine.nodes["n1"].spec.deleted_volumes
    assert list_awaited_nodes(cluster.machine, PREVIEW) == []
    cluster.set_reachable("n1", False)
    assert list_awaited_nodes(cluster.machine, PREVIEW) == ["n1"]
    assert list_awaited_nodes(cluster.machine, replace(PREVIEW, deleting=False)) == []
    cluster.add_node("n1", volumes=(production,))
    assert take_step(cluster) == [False, False]
