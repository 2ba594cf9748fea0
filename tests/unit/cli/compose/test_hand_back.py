"""The options of `down --hand-back`, and the choice of data that a later `up` requires."""

# ruff: noqa: F811
import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG, HandBackRecord
from tests.unit.cli.compose.hand_back_fixtures import record  # noqa: F401
from tests.unit.cli.compose.projects import asked, write


@pytest.fixture(autouse=True)
def project():
    write({"db": {"image": "x", "volumes": ["data:/data"]}}, volumes={"data": None})


@pytest.fixture
def hand_back(cluster, record):
    cluster.add_volume("data")
    return lambda **fields: record.write(
        HandBackRecord(id="1", host="laptop", directory="/shop", engine_id="e", **fields)
    )


@pytest.mark.parametrize("words", [("down", "-v"), ("down", "db"), ("--preview", "pr", "down")])
def test_only_a_whole_project_is_handed_back(compose, words):
    assert "cannot be combined" in compose(*words, "--hand-back", code=2).output


@pytest.mark.parametrize("words", [("up", "-d"), ("up", "-d", "--yes"), ("run", "db", "true")])
def test_no_command_chooses_the_data(compose, hand_back, words):
    hand_back(is_complete=True)
    assert "handed back to Docker Compose in laptop:/shop" in compose(*words, code=5).output


def test_incomplete_local_data_is_not_taken_over(compose, hand_back):
    hand_back()
    assert "is unfinished" in compose("up", "-d", "--take-over", code=5).output


def test_the_data_that_a_killed_takeover_has_displaced_is_reactivated(compose, coordinator, hand_back):
    hand_back(is_complete=True, displaced=(("data", "old"),))
    compose("up", "-d", "--no-take-over")
    assert [(request.name, request.id) for request in asked(coordinator, rpc_catalog.ADOPT_VOLUME)] == [("data", "old")]
    assert [request.name for request in asked(coordinator, rpc_catalog.DELETE_CONFIG)] == [HAND_BACK_CONFIG]
