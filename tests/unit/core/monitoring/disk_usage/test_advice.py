"""The disk problem names its cause, and each remedy works in the node's state and says what it deletes."""

from dataclasses import replace

import pytest

from cloudless import __version__
from cloudless.cli.output.top import DISK_USAGE
from cloudless.core import keys
from cloudless.core.model import (
    BackupTargetRecord,
    ClusterRecord,
    HeldVolume,
    NodeCondition,
    StateBackupStatus,
    Volume,
    VolumeRecord,
)
from cloudless.core.model.node_condition import DISK_PRESSURE, DiskDiagnosis
from cloudless.core.monitoring.disk_usage.items import describe_item
from cloudless.core.monitoring.disk_usage.measurements import Measurement, Usage
from cloudless.core.monitoring.problems.disk_problems import name_disk_consumers
from cloudless.core.monitoring.problems.node_contents import NodeContents
from cloudless.core.monitoring.problems.node_problems import find_node_problems
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.core.versions import level_of
from tests.harness.builders import TestCluster, build_workload

GB = 1_000_000_000
FOLDER = "dir-data-c8b055"
MOUNT = Volume(name="data", mount_path="/data", persistent=True, claim=FOLDER)


def build_cluster(database="", **diagnosis):
    cluster = TestCluster()
    cluster.add_node("h1")
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level_of(__version__)))
    cluster.put(keys.volume("shop", FOLDER), VolumeRecord(namespace="shop", name=FOLDER, id="current", node_id="h1"))
    cluster.add_workload(build_workload("web", "shop", volumes=(MOUNT,)))
    condition = NodeCondition(
        kind=DISK_PRESSURE, message="the disk is full", fix="Free it", disk=DiskDiagnosis(**diagnosis)
    )
    volumes = tuple(
        HeldVolume(id=id, namespace="shop", name=FOLDER, database=database) for id in ("current", "earlier")
    )
    cluster.put(
        keys.node_info("h1"), replace(cluster.machine.nodes["h1"].info, conditions=(condition,), volumes=volumes)
    )
    return cluster


def find_problem(may_see=lambda namespace: True, **diagnosis):
    view = build_cluster(**diagnosis).machine
    (problem,) = name_disk_consumers(
        view, list(find_node_problems(view.nodes["h1"], lambda _: NodeContents())), 0, may_see
    )
    return problem


def get_remedy(cluster, *measurement):
    item = describe_item(cluster.machine, cluster.machine.nodes["h1"], Measurement(*measurement), 0)
    return "  # ".join(filter(None, (item.remedy, item.caution)))


@pytest.mark.parametrize(
    ("kind", "subject", "rate", "cause"),
    [
        (
            Usage.VOLUME,
            "current",
            30_000_000,
            "volume shop/./data has grown by 1.8 GB per minute to 5.0 GB",
        ),
        (Usage.VOLUME, "earlier", 0, "the largest item is an earlier copy of volume shop/./data (5.0 GB)"),
        (Usage.CONTAINER, "shop/web", 200_000, "the container of shop/web has grown by 720.0 MB per hour to 5.0 GB"),
        (Usage.DOCKER_IMAGES, "/var/lib/docker", 0, "the largest item is Docker's image store (5.0 GB)"),
        (Usage.RESTORE_POINTS, "", 0, "the largest item is the data of restore points (5.0 GB)"),
        ("a later kind", "", 0, "the largest item is the other data on the host (5.0 GB)"),
    ],
)
def test_the_problem_names_the_cause(kind, subject, rate, cause):
    problem = find_problem(kind=kind, subject=subject, size_bytes=5 * GB, growth_bytes_per_s=rate)
    assert problem.message == f"node h1: the disk is full; {cause}"


@pytest.mark.parametrize(("kind", "subject"), [(Usage.VOLUME, "current"), (Usage.CONTAINER, "shop/web")])
def test_the_problem_names_nothing_of_another_namespace(kind, subject):
    problem = find_problem(lambda namespace: namespace == "blog", kind=kind, subject=subject, size_bytes=GB)
    assert (problem.message, problem.fix) == ("node h1: the disk is full", "Free it")


def test_a_restart_is_advised_only_if_it_can_happen():
    cluster = build_cluster(missing_bytes=GB)
    assert (
        get_remedy(cluster, Usage.CONTAINER, "shop/web", GB)
        == "cloudless workload restart shop/web  # deletes these files"
    )
    assert get_remedy(cluster, Usage.CONTAINER, "shop/web", GB - 1).startswith("(too little")
    assert "run `cloudless workload restart shop/web`" in find_problem(kind=Usage.CONTAINER, subject="shop/web").fix


def test_a_move_is_advised_only_if_there_is_another_node():
    cluster = build_cluster()
    assert get_remedy(cluster, Usage.VOLUME, "current", GB) == (
        "(enlarge the disk, or delete unneeded files with `cloudless exec` while the container runs; if that fails, "
        "use SSH and volumes/current/data in the agent's data directory)"
    )
    cluster.add_node("h2")
    assert get_remedy(cluster, Usage.VOLUME, "current", GB) == f"cloudless volume move shop/{FOLDER} --to NODE"


def test_a_remedy_says_what_it_deletes():
    cluster = build_cluster()
    assert get_remedy(cluster, Usage.VOLUME, "earlier", GB).endswith(
        "# permanent; this may be the only copy of its data"
    )


def test_an_unused_volume_is_named_and_deleted_as_a_whole():
    cluster = build_cluster(database="MariaDB")
    cluster.update_workload("web", "shop", volumes=())
    item = describe_item(cluster.machine, cluster.machine.nodes["h1"], Measurement(Usage.VOLUME, "current", GB), 0)
    assert (item.kind, item.remedy) == ("volume", f"cloudless volume delete shop/{FOLDER}")
    assert item.caution == "unused, but this may be the only copy of its data"
    assert DISK_USAGE.columns[2].cell(item) == "shop/./data"


@pytest.mark.parametrize(("database", "command"), [("MariaDB", ("start",)), ("", ("mariadbd",))])
def test_the_files_of_a_database_are_never_to_be_deleted(database, command):
    cluster = build_cluster(database=database)
    cluster.update_workload("web", "shop", command=command)
    assert get_remedy(cluster, Usage.VOLUME, "current", GB).endswith("so do not delete its files)")


def test_a_restart_is_not_advised_if_another_writer_would_take_the_freed_space():
    cluster = build_cluster(missing_bytes=GB, kind=Usage.VOLUME, subject="current", growth_bytes_per_s=GB // 10)
    assert get_remedy(cluster, Usage.CONTAINER, "shop/web", 2 * GB).startswith("(too little")


def test_a_backup_that_fails_on_a_full_disk_points_to_the_disk():
    def get_fix():
        (problem,) = find_recovery_problems(cluster.machine, 0, restricted=False)
        return problem.fix

    cluster = build_cluster()
    cluster.put(keys.backup_target("s3"), BackupTargetRecord(name="s3", url="/backups"))
    cluster.put(keys.state_backup("s3"), StateBackupStatus(target="s3", url="/backups", error="no space"))
    assert "the disk of node h1 is full. Run `cloudless node top --disk`" in get_fix()
    cluster.put(keys.node_info("h1"), replace(cluster.machine.nodes["h1"].info, conditions=()))
    assert get_fix().startswith("Check the backup target")


def test_an_unknown_size_of_a_growing_item_is_omitted():
    problem = find_problem(kind=Usage.OTHER, growth_bytes_per_s=200_000)
    assert problem.message.endswith("has grown by 720.0 MB per hour")
