"""No second program is started on a service's data by mistake, and no old copy takes their place."""

import pytest

from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import has_written, hold, service, write

DATA = {"name": "a", "mount_path": "/data", "persistent": True, "claim": "data"}
DB = {"image": "x", "volumes": ["data:/data"]}


def refusal(coordinator, *words):
    done = run(coordinator, "compose", *words)
    assert (done.exit_code, has_written(coordinator)) == (5, False), done.stderr
    return done.stderr


@pytest.mark.parametrize("words", [("up", "-d"), ("run", "web")])
def test_a_renamed_service_does_not_start_beside_its_old_self(coordinator, words):
    write({"postgres": DB, "web": {"image": "x", "depends_on": ["postgres"]}}, volumes={"data": None})
    hold(coordinator, service("db", volumes=[DATA]), volumes=["data"])
    assert "postgres and orphaned service db (no longer in the project) would both write to volume data" in refusal(
        coordinator, *words
    )


def test_run_without_a_command_starts_no_second_database(coordinator):
    write({"db": DB}, volumes={"data": None})
    hold(coordinator, service("db", replicas=1, volumes=[DATA]), volumes=["data"])
    assert "a second instance would also write to volume data" in refusal(coordinator, "run", "db")


def test_an_outer_folder_does_not_take_the_place_of_an_inner_ones_volume(coordinator):
    write({"web": {"image": "x", "volumes": [".:/app"]}})
    inner = {**DATA, "mount_path": "/app/data", "folder": "data"}
    hold(coordinator, service("web", volumes=[inner]), volumes=["data"])
    assert "at /app/data instead of the data in volume" in refusal(coordinator, "up", "-d")


@pytest.mark.parametrize("command", [("postgres",), ("-c", "fsync=off")])
def test_run_starts_no_second_database_server(coordinator, command):
    write({"db": {**DB, "image": "postgres:17"}}, volumes={"data": None})
    hold(coordinator, service("db", replicas=2, volumes=[DATA]), volumes=["data"])
    assert "a second database server on volume data" in refusal(coordinator, "run", "db", *command)
