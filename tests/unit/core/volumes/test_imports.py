"""Claims and the volumes of slots can be imported."""

import pytest

from cloudless.core.tasks.node_features import MOVE_VOLUMES
from cloudless.core.volumes.image_volumes import build_subdirectory_name
from cloudless.core.volumes.imports import build_import_directory, list_candidates, require_new
from tests.unit.core.volumes.undelete_fixtures import Case


def find_nodes(name):
    case = Case()
    case.report(capabilities=(*case.view.nodes[case.node_id].info.capabilities, MOVE_VOLUMES))
    volume = build_import_directory(case.view, "default", name, "r1", 1)
    require_new(case.view, volume)
    return list_candidates(case.view, volume, case.node_id)


@pytest.mark.parametrize("name", ["files", "pg.image-volumes.0"])
def test_a_node_that_can_move_volumes_can_import_one(name):
    assert find_nodes(name)


def test_the_directory_of_a_declared_path_is_the_percent_encoded_path():
    assert build_subdirectory_name("/var/a b/%é_.-~") == "%2Fvar%2Fa%20b%2F%25%C3%A9_.-~"
