"""etcd is never restarted between the removal of a member and the write that makes the removal durable."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from cloudless.coordinator.cluster.membership import member_restart
from cloudless.coordinator.cluster.membership.members import Members
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually
from tests.unit.coordinator.scripted_etcd import ScriptedEtcd


class SlowEtcd(ScriptedEtcd):
    async def remove(self, member_id):
        await asyncio.sleep(2 * member_restart.SETTLE_S)
        await super().remove(member_id)

    async def persist_commit_index(self):
        self.changes.append("persist")

    async def restart(self, grace_s):
        self.changes.append("restart")


@virtually
async def test_a_restart_waits_until_a_removal_is_on_disk(monkeypatch):
    monkeypatch.setattr(member_restart.MemberRestarter, "_await_turn", AsyncMock())
    etcd, clock = SlowEtcd("c1", "c2"), VirtualClock()
    members = Members(etcd, SimpleNamespace(machine=Mock()), clock, lambda _: True)
    monkeypatch.setattr(members, "transfer_raft_leadership", AsyncMock())
    restarter = member_restart.MemberRestarter("c1", etcd, members, AsyncMock(), clock)
    async with running(restarter.run()):
        restarter.request_restart()
        await members.remove("c2", force=True)
        await eventually(lambda: "restart" in etcd.changes)
    assert etcd.changes == ["remove c2", "persist", "restart"]
