"""The volume of a slot can be imported only if both the coordinators and the agent support it."""

import pytest

from cloudless.core.tasks.node_features import MOVE_VOLUMES
from cloudless.core.volumes.image_volumes import build_subdirectory_name
from cloudless.core.volumes.imports import build_import_directory, list_candidates, require_new
from cloudless.errors import Conflict
from tests.unit.core.volumes.undelete_fixtures import Case


def find_nodes(name, **setup):
    case = Case(**setup)
    case.report(capabilities=(*case.view.nodes[case.node_id].info.capabilities, MOVE_VOLUMES))
    volume = build_import_directory(case.view, "default", name, "r1", 1)
    require_new(case.view, volume)
    return list_candidates(case.view, volume, case.node_id)


@pytest.mark.parametrize(
    ("setup", "reason"),
    [
        ({"level": "0.3"}, "other than volume claims require feature level 0.4"),
        ({"is_upgraded": False}, "older than version 0.4"),
    ],
)
def test_before_the_upgrade_only_claims_can_be_imported(setup, reason):
    assert find_nodes("files", **setup)
    assert find_nodes("pg.image-volumes.0")
    with pytest.raises(Conflict, match=reason):
        find_nodes("pg.image-volumes.0", **setup)


def test_the_directory_of_a_declared_path_is_the_percent_encoded_path():
    assert build_subdirectory_name("/var/a b/%é_.-~") == "%2Fvar%2Fa%20b%2F%25%C3%A9_.-~"
