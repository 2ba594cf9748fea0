"""`compose cp` reports success only for a complete copy."""

import tarfile
from pathlib import Path

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict
from tests.unit.cli.compose.projects import service
from tests.unit.cli.compose.service_tasks_fixtures import deploy, task  # noqa: F401

Response = rpc.COPY_TASK_FILES.response
STARTED = Response(started={"path": "/data", "exists": True, "is_directory": True})
FINISHED = Response(finished=True)
ENTRY = tarfile.TarInfo("data/first").tobuf()


@pytest.fixture
def respond(deploy, monkeypatch):  # noqa: F811
    """Deploy a service with one replica for each state, and set the responses to each copy."""

    def set_responses(*responses, states=("RUNNING",)):
        deploy([service("web")], [task("web", slot, state) for slot, state in enumerate(states)])

        def duplex(client, method, open_requests):
            open_requests()
            for response in responses:
                if isinstance(response, Exception):
                    raise response
                yield response

        monkeypatch.setattr(Client, "duplex", duplex)
        Path("file").write_text("new")

    return set_responses


@pytest.mark.parametrize("destination", ["-", "copy"])
def test_a_download_needs_the_end_marker_of_the_archive(compose, respond, destination):
    respond(STARTED, Response(data=ENTRY), FINISHED)
    assert "the archive is incomplete" in compose("cp", "web:/data", destination, code=5).stderr
    respond(STARTED, Response(data=ENTRY + bytes(1000)), Response(data=bytes(24)), FINISHED)
    assert "copied web-0:/data" in compose("cp", "web:/data", destination).stderr


def test_an_interrupted_upload_warns_about_the_files_in_the_container(compose, respond):
    respond(STARTED)
    assert "/data in task web-0 may now contain an incomplete file" in compose("cp", "file", "web:/data", code=3).stderr


def test_an_upload_that_misses_a_replica_is_an_error(compose, respond):
    respond(STARTED, FINISHED, states=("RUNNING", "UNKNOWN"))
    stderr = compose("cp", "file", "web:/data", code=3).stderr
    assert "copied file to web-0:/data" in stderr
    assert "not copied to container web-1" in stderr
    compose("cp", "--index", "1", "file", "web:/data")


@pytest.mark.parametrize(
    ("message", "is_partial"),
    [("mounted volume is marked read-only", False), ("Could not find the file /data", False), ("no space left", True)],
)
def test_a_rejected_destination_contains_no_incomplete_file(compose, respond, message, is_partial):
    respond(STARTED, Conflict(message))
    assert ("incomplete file" in compose("cp", "file", "web:/data", code=5).stderr) == is_partial
