"""Who may join shared networks and use static addresses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.identity.privileges import authorize_workload_change
from cloudless.core.model import ServiceSpec
from tests.unit.core.identity.privileges_fixtures import BOUND, CONTAINER, UNBOUND, build_cluster, may, record

JOINED = replace(CONTAINER, service=ServiceSpec(shared_networks=("data",)))
FOREIGN = replace(CONTAINER, service=ServiceSpec(shared_networks=("team-b/default",)))
STATIC = replace(CONTAINER, service=ServiceSpec(networks=("back",), static_addresses={"back": "172.20.0.5"}))


def cluster_with(spec, namespace="team-a", **fields):
    cluster = build_cluster()
    cluster.put(keys.workload(namespace, "other"), replace(record(spec), namespace=namespace, name="other", **fields))
    return cluster


@pytest.mark.parametrize("spec", [JOINED, FOREIGN, STATIC])
def test_a_restricted_user_can_use_only_what_the_namespace_already_has(spec):
    assert [may(build_cluster(), caller, spec) for caller in UNBOUND] == ["Allowed", "Allowed"]
    assert may(build_cluster(privileged=True), BOUND, spec) == "Allowed"
    assert may(cluster_with(spec), BOUND, spec) == "Allowed"
    assert may(build_cluster(), BOUND, spec) == "Denied"
    assert may(cluster_with(spec, "team-b"), BOUND, spec) == "Denied"
    assert may(cluster_with(spec, deleted_at_ms=1), BOUND, spec) == "Denied"


def test_joining_is_denied_although_the_task_template_is_unchanged():
    denial = authorize_workload_change(build_cluster().machine, BOUND, record(CONTAINER), record(JOINED))
    assert [problem.field for problem in denial.problems] == ["spec.sharedNetworks"]
    assert "join the shared network data" in denial.reason


def test_a_static_address_cannot_be_moved_to_a_shared_network_of_the_same_name():
    cluster = cluster_with(STATIC)
    member = replace(CONTAINER, service=ServiceSpec(shared_networks=("back",)))
    cluster.put(keys.workload("team-a", "web"), record(member))
    moved = replace(STATIC, service=replace(STATIC.service, shared_networks=("back",)))
    assert may(cluster, BOUND, moved) == "Denied"
