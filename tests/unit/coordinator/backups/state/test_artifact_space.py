"""The disk space that a batch of artifacts requires."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.coordinator.backups.recovery import artifact_batch
from cloudless.errors import InsufficientDiskSpace


def test_the_holes_of_a_restored_file_do_not_count_as_reusable_space(tmp_path, monkeypatch):
    require_free_space = Mock(side_effect=InsufficientDiskSpace("the disk is full"))
    monkeypatch.setattr(artifact_batch, "require_free_space", require_free_space)
    with (tmp_path / "sparse").open("wb") as file:
        file.truncate(1 << 30)
    batch = artifact_batch.ArtifactBatch(Mock(), tmp_path)
    with pytest.raises(InsufficientDiskSpace):
        asyncio.run(batch.upload(SimpleNamespace(size_bytes=1 << 30), AsyncMock()))
    require_free_space.assert_called_once_with(tmp_path, 2 << 30)
