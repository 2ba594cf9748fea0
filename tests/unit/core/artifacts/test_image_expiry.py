"""The images that `up` builds expire, unless something still needs them."""

import re
from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import VERSIONS_MAX, StoredArtifact, add_version, list_artifacts
from cloudless.core.artifacts.image_references import list_unreferenced_images
from cloudless.core.artifacts.references import pin_newest, require_pushed
from cloudless.core.artifacts.replication import plan_replication
from cloudless.core.backups.volumes.commands import advise_original_image
from cloudless.core.model import (
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    BackupRepository,
    ClusterRecord,
    HeldVolume,
    Volume,
    VolumeProfile,
    VolumeRecord,
    VolumeSnapshot,
)
from cloudless.errors import Conflict
from tests.harness.builders import DOCKER, TestCluster, build_malformed, build_node, build_running_task, build_workload

DAY_MS = 86_400_000
MOUNT = Volume(name="data", mount_path="/data", persistent=True, claim="data")


def push(cluster, name, day=0, built=True):
    versions = (ArtifactVersion(digest=name, pushed_at_ms=day * DAY_MS, built=built),)
    record = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name=name, versions=versions)
    cluster.put(keys.artifact("default", "image", name), record)


def deploy(cluster, image, directory_id):
    push(cluster, image)
    cluster.put(
        keys.volume("default", "data"), VolumeRecord(namespace="default", name="data", id=directory_id, node_id="n1")
    )
    cluster.put(keys.workload("default", "db"), build_workload("db", executor=DOCKER, image=image, volumes=(MOUNT,)))
    for key, record in build_running_task("db", image=image):
        cluster.put(key, record)


def list_kept(cluster, day=30):
    for _ in range(2):
        cluster.commit(plan_replication(cluster.machine, day * DAY_MS).changes)
    return [stored.record.name for stored in list_artifacts(cluster.machine)]


def test_only_built_and_unused_images_expire_after_seven_days():
    cluster = TestCluster()
    push(cluster, "web:old")
    push(cluster, "web:new", day=1)
    push(cluster, "web:manual", built=False)
    deploy(cluster, "db:1", "first")
    assert list_kept(cluster, day=7) == ["db:1", "web:manual", "web:new"]


def test_the_last_image_that_wrote_to_a_copy_is_kept_as_long_as_the_copy():
    cluster = TestCluster()
    copy = HeldVolume(id="first", namespace="default", name="data")
    cluster.put(keys.node_info("n1"), build_node("n1", volumes=(copy,)))
    for image, directory_id in (("db:1", "first"), ("db:2", "first"), ("db:3", "restored")):
        deploy(cluster, image, directory_id)
        kept = list_kept(cluster)
    assert kept == ["db:2", "db:3"]
    cluster.put(keys.node_info("n1"), build_node("n1"))
    assert list_kept(cluster) == ["db:3"]


@pytest.mark.parametrize(("database", "kept"), [("PostgreSQL", ["db:1"]), ("", [])])
def test_the_image_of_a_database_backup_is_kept(database, kept):
    cluster = TestCluster()
    push(cluster, "db:1")
    contents = {
        "snapshots": (VolumeSnapshot(id="s", images={"db:1": ""}),),
        "profile": VolumeProfile(database=database),
    }
    cluster.put(
        keys.backup_repository("default", "r"), BackupRepository(namespace="default", id="r", target="t", **contents)
    )
    assert list_kept(cluster) == kept


@pytest.mark.parametrize("key", [keys.workload("default", "web"), keys.backup_repository("default", "r")])
def test_nothing_expires_while_a_possible_reference_is_unreadable(key):
    cluster = TestCluster()
    cluster._fold(1, [build_malformed(key, 1)])
    versions = tuple(ArtifactVersion(digest=digest, built=True) for digest in "ab")
    image = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name="web:old", versions=versions)
    cluster.put(keys.artifact("default", "image", image.name), image)
    list_kept(cluster)
    assert [stored.record for stored in list_artifacts(cluster.machine)] == [image]
    with pytest.raises(Conflict):
        list_unreferenced_images(cluster.machine, "", DAY_MS)


def test_the_old_version_that_wrote_a_database_backup_is_kept_and_can_be_deployed_as_advised():
    cluster = TestCluster()
    unused, original, newest = digests = [letter * 64 for letter in "abc"]
    versions = tuple(ArtifactVersion(digest=digest) for digest in digests)
    image = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name="db:latest", versions=versions)
    cluster.put(keys.artifact("default", "image", image.name), image)
    snapshot = VolumeSnapshot(id="s", images={"db": original})
    repository = BackupRepository(namespace="default", id="r", target="t", snapshots=(snapshot,))
    cluster.put(keys.backup_repository("default", "r"), repository)
    list_kept(cluster)
    workload = build_workload("db", executor=DOCKER)

    def pin(name):
        return pin_newest(cluster.machine, "default", replace(workload.spec, image=name))

    assert pin("db").image_digest == newest
    assert pin(f"db@sha256:{unused}").image_digest == ""
    advised = pin(re.search(r"deploy (\S+),", advise_original_image(pin("db"), snapshot))[1])
    assert advised.image_digest == original
    assert advise_original_image(advised, snapshot) == ""
    require_pushed(cluster.machine, replace(workload, spec=advised))


@pytest.mark.parametrize(("backups", "dropped"), [(1, "1"), (VERSIONS_MAX, "0")])
def test_a_push_at_the_version_limit_drops_the_version_of_a_backup_last(backups, dropped):
    digests = [str(number) for number in range(VERSIONS_MAX)]
    versions = tuple(ArtifactVersion(digest=digest) for digest in digests)
    image = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name="db:latest", versions=versions)
    change = add_version(StoredArtifact(image, 1), ArtifactVersion(digest="new"), (), preferred=digests[:backups])
    assert set(digests) - {version.digest for version in change.puts[0].record.versions} == {dropped}


def test_nothing_expires_before_a_restored_cluster_is_resumed():
    cluster = TestCluster()
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", automation_paused=True))
    push(cluster, "web:old")
    assert list_kept(cluster) == ["web:old"]
