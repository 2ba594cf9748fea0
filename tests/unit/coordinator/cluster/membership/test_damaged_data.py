"""A coordinator whose state differs from the majority's exits, and its service restarts it as a new member."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.coordinator.cluster.membership.raft_progress_log import ProgressRecorder
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress
from cloudless.errors import DataLost, StartupError, exit_code_of, outcome_of
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK


def test_one_that_a_majority_contradicts_is_to_be_started_again(tmp_path):
    table = SimpleNamespace(states={"b": (5, 2), "c": (5, 2)})
    members = SimpleNamespace(status=None, list=[], voters=lambda: frozenset("abc"))
    replica = SimpleNamespace(find_digest=lambda revision: 1, loaded=asyncio.Event())
    notes = ProgressRecorder("a", tmp_path / "progress.json", table, members, replica)
    with pytest.raises(DataLost, match="the etcd data of coordinator a is corrupted") as ended:
        asyncio.run(notes.run(SimpleNamespace(sleep=AsyncMock())))
    assert "restart the coordinator" in ended.value.hint
    assert exit_code_of(ended.value, supervised=True) != outcome_of(StartupError).exit_code


@virtually
async def test_raft_indexes_are_saved_every_30_seconds_and_a_new_member_immediately(tmp_path, monkeypatch):
    written = []
    monkeypatch.setattr(LogProgress, "write", lambda progress, path: written.append(progress))
    monkeypatch.setattr(asyncio, "to_thread", AsyncMock(side_effect=lambda function, path: function(path)))
    table = SimpleNamespace(states={}, reached={}, own=MemberProgress("1", 0))
    own = SimpleNamespace(id=1, name="a", peer_urls=["https://a:1"], is_learner=False)
    status = SimpleNamespace(member_id=1, raft_applied_index=0)
    members = SimpleNamespace(status=status, list=[own], voters=lambda: frozenset("a"))
    replica = SimpleNamespace(machine=SimpleNamespace(coordinators={}), loaded=asyncio.Event())
    async with running(ProgressRecorder("a", tmp_path, table, members, replica).run(CLOCK)):
        for index in range(65):
            status.raft_applied_index = index
            await CLOCK.sleep(1)
        assert len(written) == 3
        table.reached["b"] = MemberProgress("2", 64)
        await CLOCK.sleep(2)
        assert "b" in written[-1].heard
