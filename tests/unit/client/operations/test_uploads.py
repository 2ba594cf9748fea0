"""Image pushes and volume imports report progress events, also from gRPC's threads, and print nothing."""

import os
import re
import socket
import tempfile
import threading

import pytest

from cloudless.client.operations.artifacts.artifact_push import push_folder, report_push_warnings
from cloudless.client.operations.artifacts.image_push import ImagePusher, push_image
from cloudless.client.operations.volumes import volume_import
from cloudless.client.operations.volumes.volume_archive import read_archive
from cloudless.client.progress import ProgressKind, report_step, reporting_to
from cloudless.client.transport.cancellation import Canceled, CancelScope
from cloudless.errors import UserError
from tests.unit.cli.saved_images_fixtures import save
from tests.unit.client.operations.uploads_fixtures import client as client
from tests.unit.client.operations.uploads_fixtures import install_docker as install_docker


@pytest.fixture
def events(capfd):
    """Collect the progress events of a test, and check afterwards that nothing was printed."""
    events = []
    with reporting_to(events.append):
        yield events
    assert capfd.readouterr() == ("", "")


def test_a_local_docker_image_is_pushed(client, events, install_docker, tmp_path):
    (tmp_path / "image.tar").write_bytes(save("amd64"))
    install_docker(f"cat {tmp_path}/image.tar")
    pushed = push_image(client, "default", "web")
    assert (pushed.name, pushed.image_id, pushed.node_ids, pushed.changed) == ("web:latest", "sha256:1", ("n1",), True)
    assert [event.message for event in events] == [
        "reading the image from Docker",
        "reading the whole image with `docker save` (Docker does not run directly on this machine)",
        "sending to node n1: 0.0 of 0.1 kB",
    ]


def test_canceling_a_push_stops_docker_save(client, install_docker, tmp_path):
    started = tmp_path / "started"
    os.mkfifo(started)
    install_docker(f"echo > {started}; exec sleep 1000")
    scope = CancelScope()
    threading.Thread(target=lambda: (started.read_bytes(), scope.cancel()), daemon=True).start()
    with scope.activate(), pytest.raises(Canceled):
        push_image(client, "default", "web")


@pytest.mark.parametrize("is_canceled", [False, True])
def test_an_abandoned_background_export_is_stopped_and_deleted(
    client, events, install_docker, tmp_path, monkeypatch, is_canceled
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    os.mkfifo(started := tmp_path / "started")
    install_docker(f"echo > {started}; exec sleep 1000")
    with (scope := CancelScope()).activate(), ImagePusher(client, "default") as pusher:
        pusher.start_export("web")
        started.read_bytes()
        assert (len(list(tmp_path.glob("cloudless-push-*"))), events) == (1, [])
        if is_canceled:
            scope.cancel()
            with pytest.raises(Canceled):
                pusher.wait_for_exports()
    assert not list(tmp_path.glob("cloudless-push-*"))


@pytest.mark.parametrize(("size_bytes", "is_exported"), [(1, True), (2**62, False)])
def test_a_background_export_needs_free_space(client, install_docker, tmp_path, size_bytes, is_exported):
    install_docker(f"touch {tmp_path}/exported", size_bytes)
    with ImagePusher(client, "default") as pusher:
        pusher.start_export("web")
        pusher.wait_for_exports()
    assert (tmp_path / "exported").exists() is is_exported


def test_the_push_reports_the_error_of_a_background_export(client, install_docker):
    install_docker("echo broken >&2; exit 1")
    with ImagePusher(client, "default") as pusher:
        pusher.start_export("web")
        pusher.wait_for_exports()
        with pytest.raises(UserError, match="`docker save` failed: broken"):
            pusher.push("web")


def test_an_upload_updates_the_step_of_its_caller(client, events, tmp_path):
    (tmp_path / "index.html").write_text("hello")
    os.mkfifo(tmp_path / "pipe")
    with report_step("push site"):
        pushed = push_folder(client, "default", "site", tmp_path)
    report_push_warnings(pushed)
    assert [(event.kind, event.message) for event in events] == [
        (ProgressKind.STEP_STARTED, "push site"),
        (ProgressKind.STEP_UPDATED, "sending to node n1: 0.0 of 0.0 kB"),
        (ProgressKind.STEP_FINISHED, "push site"),
        (ProgressKind.WARNING, f"skipped {tmp_path}/pipe because it is a socket, pipe or device"),
    ]


def test_an_import_reports_its_progress_and_the_messages_of_tar(client, events, tmp_path, monkeypatch):
    monkeypatch.setattr(volume_import, "PROGRESS_INTERVAL_S", -1)
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("db.sock")
    assert volume_import.import_volume(client, "default", "data", read_archive(tmp_path), warn_if_empty=True) == "n1"
    assert any(re.fullmatch(r"volume data: [\d.]+ k?B sent", event.message) for event in events)
    assert [event.message for event in events if event.kind is ProgressKind.WARNING] == [
        "tar: ./db.sock: socket ignored",
        "volume data has no files. If you expected data, delete the volume and check the source.",
    ]
