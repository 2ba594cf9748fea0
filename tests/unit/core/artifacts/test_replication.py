"""Which version a workload gets, which are kept, and where copies go."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.artifacts.references import pin_newest, require_pushed, with_artifact_preconditions
from cloudless.core.artifacts.replica_placement import (
    describe_unavailable_artifacts,
    list_required_holders,
    list_sources,
    plan_holder_updates,
)
from cloudless.core.artifacts.replication import GRACE_MS, REPLICATION_DELAY_MS, plan_replication
from cloudless.core.model import (
    ArtifactHolder,
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    ExecutorKind,
    ImagePullPolicy,
    Volume,
)
from cloudless.core.plan import Change
from cloudless.errors import Conflict, InvalidSpec
from tests.harness.builders import TestCluster, build_malformed, build_spec, build_workload

KEY = keys.artifact("default", "image", "team/web:latest")
WEB = {"executor": ExecutorKind.DOCKER, "image": "team/web"}
NOW_MS = 2 * GRACE_MS


def build_cluster(*digests):
    """Three nodes; the first two hold every version."""
    cluster = TestCluster()
    for node in ("n1", "n2", "n3"):
        cluster.add_node(node, agent_id="disk")
    holders = tuple(ArtifactHolder(node_id=node, agent_id="disk") for node in ("n1", "n2"))
    versions = tuple(ArtifactVersion(digest=digest, holders=holders) for digest in digests)
    record = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name="team/web:latest", versions=versions)
    cluster.put(KEY, record)
    return cluster


def list_versions(cluster):
    stored = find_artifact(cluster.machine, "default", ArtifactKind.IMAGE, "team/web:latest")
    return [version.digest for version in stored.record.versions]


def list_copies(cluster, now_ms=NOW_MS):
    return [(copy.sources, copy.targets) for copy in plan_replication(cluster.machine, now_ms).copies]


def test_the_newest_version_of_the_own_namespace_is_pinned():
    view, spec = build_cluster("old", "new").machine, build_spec(**WEB)
    assert pin_newest(view, "default", spec).image_digest == "new"
    assert pin_newest(view, "other", replace(spec, image_digest="new")).image_digest == ""
    assert not list_sources(view, "other", "new", "n3")


def test_a_folder_that_was_not_pushed_is_rejected_with_a_hint():
    spec = build_spec(volumes=(Volume(name="site", mount_path="/site", folder="site"),))
    with pytest.raises(InvalidSpec, match=r"volumes\[0\].folder.*cloudless folder push site"):
        pin_newest(build_cluster("new").machine, "default", spec)


def test_old_versions_go_after_their_grace_unless_a_workload_or_its_history_names_them():
    cluster = build_cluster("unused", "earlier", "running", "newest")
    cluster.add_workload(build_workload(image_digest="earlier", **WEB))
    cluster.update_workload(image_digest="running")
    assert not plan_replication(cluster.machine, GRACE_MS - 1).changes
    cluster.commit(plan_replication(cluster.machine, NOW_MS).changes)
    assert list_versions(cluster) == ["earlier", "running", "newest"]
    with pytest.raises(Conflict, match="deleted"):
        require_pushed(cluster.machine, build_workload(image_digest="unused", **WEB))


def test_no_version_is_removed_while_a_workload_is_unreadable():
    view = build_cluster("old", "new").machine
    assert plan_replication(view, NOW_MS).changes
    view.apply(view.revision + 1, [build_malformed(keys.workload("default", "web"), view.revision + 1)])
    assert not plan_replication(view, NOW_MS).changes


def test_a_version_is_not_dropped_and_pinned_at_the_same_moment():
    cluster = build_cluster("old", "new")
    pinned = with_artifact_preconditions(cluster.machine, Change(), [(None, build_workload(image_digest="old", **WEB))])
    assert pinned.touches == (KEY,)
    assert cluster.commit([*plan_replication(cluster.machine, NOW_MS).changes, pinned]) == [pinned]


@pytest.mark.parametrize(
    ("lose", "sources", "targets"),
    [
        (lambda cluster: cluster.set_reachable("n1", False), {"n2"}, {"n3"}),
        (lambda cluster: cluster.set_node_spec("n1", draining=True), {"n1", "n2"}, {"n3"}),
        (lambda cluster: cluster.remove_node("n1"), {"n2"}, {"n3"}),
        (lambda cluster: cluster.add_node("n1", agent_id="wiped"), {"n2"}, {"n1", "n3"}),
    ],
    ids=["silent", "drained", "removed", "wiped"],
)
def test_a_holder_that_is_lost_is_replaced(lose, sources, targets):
    cluster = build_cluster("new")
    assert not list_copies(cluster)
    lose(cluster)
    assert [(set(found), set(wanted)) for found, wanted in list_copies(cluster)] == [(sources, targets)]


def test_nothing_is_copied_for_an_agent_that_restarts():
    cluster = build_cluster("new")
    cluster.set_reachable("n1", False, NOW_MS)
    assert not list_copies(cluster, NOW_MS + REPLICATION_DELAY_MS - 1)


def test_holders_follow_agent_reports_and_a_workload_without_holders_is_reported():
    cluster, web = build_cluster("new"), build_workload(image_digest="new", **WEB)
    cluster.commit(plan_holder_updates(cluster.machine, ArtifactHolder(node_id="n1", agent_id="disk"), set()))
    cluster.set_reachable("n2", False)
    (line,) = describe_unavailable_artifacts(cluster.machine, web)
    assert "no reachable node has a copy of image team/web:latest (new)" in line
    assert line.endswith("bring back n2")
    cluster.commit(
        plan_holder_updates(cluster.machine, ArtifactHolder(node_id="n3", agent_id="disk"), {("default", "new")})
    )
    assert not list(describe_unavailable_artifacts(cluster.machine, web))


def test_who_always_pulls_gets_the_image_of_the_registry_again():
    spec = build_spec(image_digest="new", image_pull_policy=ImagePullPolicy.ALWAYS, **WEB)
    assert pin_newest(build_cluster("new").machine, "default", spec).image_digest == ""


def test_a_large_push_is_given_time_for_its_second_copy():
    cluster = build_cluster("new")
    record = find_artifact(cluster.machine, "default", ArtifactKind.IMAGE, "team/web:latest").record
    large = replace(record.versions[0], size_bytes=2 << 30, holders=record.versions[0].holders[:1])
    cluster.put(KEY, replace(record, versions=(large,)))
    assert not list_copies(cluster, 200_000)
    assert list_copies(cluster, 600_000)


def test_the_only_holder_of_an_older_version_is_required():
    cluster = build_cluster("old", "new")
    stored = find_artifact(cluster.machine, "default", ArtifactKind.IMAGE, "team/web:latest")
    assert list_required_holders(cluster.machine, stored) == []
    old, new = stored.record.versions
    cluster.put(KEY, replace(stored.record, versions=(replace(old, holders=old.holders[:1]), new)))
    stored = find_artifact(cluster.machine, "default", ArtifactKind.IMAGE, "team/web:latest")
    assert list_required_holders(cluster.machine, stored) == ["n1"]
