"""A coordinator whose state differs from the majority's exits, and its service restarts it as a new member."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.cluster.membership.raft_progress_log import ProgressRecorder
from cloudless.errors import DataLost, StartupError, exit_code_of, outcome_of


def test_one_that_a_majority_contradicts_is_to_be_started_again(tmp_path):
    table = SimpleNamespace(states={"b": (5, 2), "c": (5, 2)})
    members = SimpleNamespace(status=None, list=[], voters=lambda: frozenset("abc"))
    replica = SimpleNamespace(find_digest=lambda revision: 1, loaded=asyncio.Event())
    notes = ProgressRecorder("a", tmp_path / "progress.json", table, members, replica)
    with pytest.raises(DataLost, match="the etcd data of coordinator a is corrupted") as ended:
        asyncio.run(notes.run(SimpleNamespace(sleep=AsyncMock())))
    assert "restart the coordinator" in ended.value.hint
    assert exit_code_of(ended.value, supervised=True) != outcome_of(StartupError).exit_code
