"""The advice for a backup directory that the coordinator cannot use."""

import pytest

from cloudless.coordinator.backups.volumes.target_probe import _create_marker
from cloudless.errors import TargetFailed


def test_a_missing_directory_only_has_to_be_created(tmp_path):
    with pytest.raises(TargetFailed) as raised:
        _create_marker(tmp_path / "missing", must_exist=False)
    assert raised.value.hint.startswith("create the directory on the server; with several servers")
