"""What each command does in each phase between a hand-back and the project's return to the cluster."""

# ruff: noqa: F811
from dataclasses import replace

import pytest

from cloudless.client.compose.migration.takeover import operation as takeover
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.hand_back.phases import Phase, find_phase
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.hand_back_fixtures import docker, record, store  # noqa: F401
from tests.unit.cli.compose.projects import asked, has_written, write

DISPLACED = (("data", "previous"),)
RECORDS = {
    Phase.FILLING: {"is_complete": False, "installed": ()},
    Phase.HANDED_BACK: {},
    Phase.REPLACING: {"displaced": DISPLACED},
    Phase.IMPORTED: {"displaced": DISPLACED, "is_imported": True},
}
UP, HAND_BACK = "up -d", "down --hand-back"
TAKE_OVER, NO_TAKE_OVER = "up -d --take-over", "up -d --no-take-over"


@pytest.fixture
def imports(coordinator, docker, store, record, monkeypatch):
    """Hand a project back, and return the volumes that a takeover imports afterward."""
    imported = []
    write({"db": {"image": "x", "volumes": ["data:/data"]}}, volumes={"data": None})
    store("data", {"rows": "cluster"})
    assert run(coordinator, "compose", *HAND_BACK.split()).exit_code == 0
    docker.fill("shop_data", {"rows": "local"})
    monkeypatch.setattr(takeover, "plan_volume_placement", lambda *_: [({"data"}, "n1")])
    monkeypatch.setattr(takeover.Takeover, "_copy", lambda _, volumes, node_id: imported.extend(volumes))
    return imported


def enter(phase, coordinator, record):
    record.write(replace(record.read(), **RECORDS[phase]))
    assert find_phase(record.read()) is phase
    coordinator.requests.clear()


@pytest.mark.parametrize(
    ("phase", "command"),
    [
        *((phase, UP) for phase in Phase),
        (Phase.FILLING, TAKE_OVER),
        (Phase.REPLACING, HAND_BACK),
        (Phase.IMPORTED, HAND_BACK),
    ],
)
def test_a_command_that_needs_a_choice_changes_nothing(coordinator, docker, record, imports, phase, command):
    enter(phase, coordinator, record)
    done = run(coordinator, "compose", *command.split())
    assert (done.exit_code, has_written(coordinator), imports) == (5, False, [])
    assert "--no-take-over" in done.stderr
    assert docker.read("shop_data") == {"rows": "local"}


@pytest.mark.parametrize("phase", [Phase.HANDED_BACK, Phase.REPLACING, Phase.IMPORTED])
def test_a_takeover_imports_the_local_data_and_keeps_the_clusters(coordinator, cluster, record, imports, phase):
    enter(phase, coordinator, record)
    kept = "previous" if phase is Phase.REPLACING else cluster.volumes["shop", "data"].id
    done = run(coordinator, "compose", *TAKE_OVER.split())
    assert (done.exit_code, imports, record.read()) == (0, ["data"], None)
    assert f"cloudless volume delete shop/data --id {kept}" in done.stderr


@pytest.mark.parametrize("phase", Phase)
def test_without_a_takeover_only_an_incomplete_import_is_undone(coordinator, record, imports, phase):
    enter(phase, coordinator, record)
    done = run(coordinator, "compose", *NO_TAKE_OVER.split())
    assert (done.exit_code, imports, record.read()) == (0, [], None)
    adopted = [request.id for request in asked(coordinator, rpc_catalog.ADOPT_VOLUME)]
    assert adopted == (["previous"] if phase is Phase.REPLACING else [])


@pytest.mark.parametrize(("phase", "rows"), [(Phase.FILLING, "cluster"), (Phase.HANDED_BACK, "local")])
def test_a_repeated_hand_back_fills_only_what_is_missing(coordinator, docker, record, imports, phase, rows):
    enter(phase, coordinator, record)
    assert run(coordinator, "compose", *HAND_BACK.split()).exit_code == 0
    assert (docker.read("shop_data"), find_phase(record.read())) == ({"rows": rows}, Phase.HANDED_BACK)


@pytest.mark.parametrize(("answer", "expected"), [("docker", ["data"]), ("cluster", [])])
def test_up_asks_on_a_terminal(coordinator, record, imports, terminal, answer, expected):
    done = run(coordinator, "compose", *UP.split(), stdin=f"{answer}\n")
    assert (done.exit_code, imports, record.read()) == (0, expected, None)
