"""A learner that returns without its data is queued again, regardless of who removes its old member."""

from __future__ import annotations

from typing import cast

import pytest

from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.coordinator.api.cluster.coordinator_join import Joiner, JoinHandler
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.core.cluster.membership.membership_queries import joins_of
from cloudless.errors import Unavailable
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.state_access_fixtures import build_access
from tests.unit.coordinator.leading import CLOCK, leading
from tests.unit.coordinator.scripted_etcd import ScriptedEtcd, build_member


@pytest.mark.parametrize("removed_concurrently", [False, True])
@virtually
async def test_an_empty_learner_is_queued_after_its_old_member_is_removed(removed_concurrently):
    async with leading() as cluster:
        etcd = ScriptedEtcd("c1")
        etcd.members_now[2] = build_member(2, "c2", learner=True)
        list_members = etcd.members

        async def list_and_remove_the_learner():
            listed = await list_members()
            if 2 in etcd.members_now:
                await etcd.remove(2)
            return listed

        if removed_concurrently:
            etcd.members = list_and_remove_the_learner
        members = Members(cast(EtcdAdmin, etcd), cluster.replica, CLOCK, lambda _: True)
        with pytest.raises(Unavailable, match="c2 is waiting to join"):
            await JoinHandler(build_access(cluster), members).admit(Joiner("c2", "c2:2", "c2:1", empty=True), None)
        assert (etcd.changes, list(joins_of(cluster.replica.machine))) == (["remove c2"], ["c2"])
