"""Only a conversion exempts a volume from the safeguard for changed mounts."""

from unittest.mock import Mock

import pytest

from cloudless.client.compose.safeguards import database_changes
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesResponse


@pytest.mark.parametrize(("upgrades_data", "exempt", "risk_count"), [(False, set(), 1), (True, {"data"}, 0)])
def test_a_volume_is_exempt_only_with_the_flag(monkeypatch, upgrades_data, exempt, risk_count):
    monkeypatch.setattr(database_changes, "_may_have_data", lambda deployment: True)
    monkeypatch.setattr(database_changes, "_build_request", Mock())
    monkeypatch.setattr(database_changes, "omit_stranded_data", lambda found, inputs: found)
    deployment = Mock(builds=[], upgrades_data=upgrades_data, convertible_volumes=set())
    deployment.conversion.manifests = {"db": {}}
    risk = {"kind": "database-version", "volume": "data", "can_upgrade": True}
    deployment.client.call.return_value = CheckDatabasesResponse(risks=[risk])
    assert len(database_changes.find_database_risks(deployment)) == risk_count
    assert deployment.convertible_volumes == exempt
