"""A spare coordinator follows the rotation of the cluster key and of all CAs, and can be promoted afterward."""

from contextlib import closing

import pytest

from cloudless.adapters.pki.cluster_key_store import Vault
from cloudless.client.transport.rpc_catalog import ROTATE_CA, ROTATE_CLUSTER_KEY
from cloudless.rpc.v1.identity_pb2 import RotateCaRequest, RotateClusterKeyRequest
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster import LocalCluster
from tests.integration.members_fixtures import FIRST, SECOND, members
from tests.integration.trusted import Trusted, identity_dir

pytestmark = [pytest.mark.integration, pytest.mark.slow]

LIFETIME_S = 60
"""The shortest certificate lifetime. A rotation takes two lifetimes."""


def load_keys(cluster, name):
    return Vault(identity_dir(cluster.processes[name])).load()


def has_healthy_spare(cluster):
    return any(member.health == "standby" for member in members(cluster, FIRST).values())


def test_a_spare_can_be_promoted_after_a_rotation(tmp_path, binary):
    with closing(LocalCluster(tmp_path, binary.path, trust=Trusted(tmp_path, LIFETIME_S))) as cluster:
        cluster.add_coordinators([FIRST])
        cluster.found_together()
        cluster.start(FIRST)
        cluster.wait_formed()
        cluster.add_coordinators([SECOND])
        cluster.processes[SECOND].settings["RAFT_JOIN_ADDR"] = cluster.processes[FIRST].address()
        cluster.start(SECOND)
        cluster.until(lambda: has_healthy_spare(cluster), "the spare has joined")
        old = load_keys(cluster, SECOND)

        cluster.call(ROTATE_CLUSTER_KEY, RotateClusterKeyRequest(), FIRST)
        cluster.until(lambda: load_keys(cluster, SECOND).cluster_key.name != old.cluster_key.name, "a new key")
        cluster.call(ROTATE_CA, RotateCaRequest(), FIRST)
        old_ids = {record.id for record in old.records}
        cluster.until(
            lambda: old_ids.isdisjoint(record.id for record in load_keys(cluster, SECOND).records),
            "the spare has only new CAs",
            4 * LIFETIME_S,
        )

        cluster.until(lambda: run_cli(cluster, "cluster", "promote", SECOND).code == 0, "the spare is promoted")
        cluster.wait_formed()
        assert not members(cluster, SECOND)[SECOND].learner
