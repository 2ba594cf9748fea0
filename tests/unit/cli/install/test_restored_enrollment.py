"""A restored coordinator has the cluster's keys, and there is no cluster that could issue a join token."""

from unittest import mock

import pytest

from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.pki.cluster_key_store import Vault, generate_key_material
from cloudless.cli.install.installer import Installer
from cloudless.errors import InvalidSpec
from cloudless.settings import CoordinatorSettings


def test_only_a_coordinator_with_restored_keys_needs_no_token(tmp_path):
    settings = CoordinatorSettings(node_id="c1", data_dir=tmp_path, identity_dir=tmp_path / "identity")
    installer, create_token = Installer(layout=mock.Mock()), mock.Mock(return_value="")
    Marker(MarkerState.BOOTSTRAPPED).write(tmp_path / "member.json")
    with pytest.raises(InvalidSpec, match="a join token is required"):
        installer._enroll(settings, "", create_token)
    Vault(settings.identity_dir).save(generate_key_material("cluster", 1_800_000_000_000))
    installer._enroll(settings, "", create_token)
    assert create_token.call_count == 1
