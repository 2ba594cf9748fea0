"""The messages of a deployment with folders do not suggest a loss of data that will not happen."""

import shutil
from unittest.mock import Mock

import pytest

from cloudless.agent.tasks.folder_downloads import _describe_kept
from cloudless.client.compose import pull
from cloudless.core.model import Volume
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, Task
from tests.unit.cli.compose.projects import write


def test_the_temporary_task_of_a_pull_does_not_warn_about_its_data(monkeypatch):
    warning, progress = "the data in /pg will be lost when the workload is updated", "pulling image: 1 of 9 MB"
    tasks = [Task(observed={"message": warning, "started_at_ms": 1}), Task(observed={"message": progress})]
    response = GetRolloutResponse(hindrances=[f"1 task: {warning}", f"1 task: {progress}"])
    monkeypatch.setattr(pull, "list_tasks", lambda *_: tasks)
    monkeypatch.setattr(pull, "wait_for", lambda poll, *_: poll()[2])
    manifest = {"metadata": {"namespace": "shop", "name": "db-pull"}, "spec": {"image": "postgres:15"}}
    status = pull.wait_for_pulls(Mock(**{"call.return_value": response}), manifest, 1)
    assert status == f"nodes are pulling postgres:15; 1 task: {progress}"


def test_a_kept_root_directory_is_named_in_words():
    volume = Volume(name="db", mount_path="/db", claim="db", folder="db")
    assert _describe_kept(volume, ["."]).endswith("pushed folder db: all files")


@pytest.mark.usefixtures("cluster")
def test_a_second_checkout_with_another_volume_gets_no_contradictory_warnings(compose, folder, monkeypatch):
    write({"db": {"image": "x", "volumes": ["old:/data"]}}, volumes={"old": None})
    compose("up", "-d")
    monkeypatch.chdir(shutil.copytree(folder, folder.parent / "second/shop"))
    write({"db": {"image": "x", "volumes": ["new:/data"]}}, volumes={"new": None})
    output = compose("up", "-d", code=5).stderr
    assert "never from this directory, but its service db would be updated;" in output
    assert "service db would start without the data at /data" in output
    assert "would keep its data" not in output
