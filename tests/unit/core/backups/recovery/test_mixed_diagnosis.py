"""The doctor reaches a restored cluster and its original, which have the same cluster ID."""

from dataclasses import replace

import pytest

from cloudless.core.monitoring.doctor import MemberFacts, diagnose
from tests.unit.core.monitoring.doctor.diagnosis_fixtures import STORE, cluster, coordinator


@pytest.mark.parametrize("id_in_status", [77, 0])
def test_members_are_not_compared_with_another_etcd_cluster(id_in_status):
    store = replace(STORE, cluster_id=77, member_id=8, raft_index=10**6, applied_index=10**6)
    members = (MemberFacts(id=8, name="h1", peer_urls=("http://h1:3000",)),)
    restored = coordinator(1, id="h1", etcd_cluster_id=id_in_status, revision=10**9, store=store, members=members)
    (finding,) = diagnose(cluster(restored))
    assert (finding.code, len(finding.evidence)) == ("two-clusters", 4)
