"""`compose` sends the owner and mode of a secret only to a cluster that can store them."""

import pytest

from cloudless.client.transport import rpc_catalog
from tests.unit.cli.compose.projects import write
from tests.unit.cli.compose.up_fixtures import plan


@pytest.mark.parametrize(("level", "fields"), [("0.3", {}), ("0.4", {"mode": "0400", "uid": "999"})])
def test_the_feature_level_decides_whether_permissions_are_sent(coordinator, level, fields):
    coordinator.answer(rpc_catalog.GET_STATUS, rpc_catalog.GET_STATUS.response(feature_level=level))
    service = {"image": "x", "configs": [{"source": "conf", "mode": "0400", "uid": "999"}]}
    write({"db": service}, configs={"conf": {"content": "text"}})
    (file,) = plan(coordinator)["db"]["files"]
    assert {key: file[key] for key in ("mode", "uid") if key in file} == fields
