"""A reboot names the cause when a task does not leave its node."""

import pytest

from cloudless.client.operations.host_maintenance import reboot
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.errors import WaitTimeout
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, RolloutWait
from tests.unit.service_records import desired


class Leaving:
    desired = desired("web-1")


def explain(monkeypatch, **wait):
    monkeypatch.setattr(reboot, "get_rollout", lambda *_: GetRolloutResponse(wait=RolloutWait(**wait)))
    return reboot._explain_delay(None, Leaving, WaitCauses(0))


def test_a_download_is_shown_as_progress(monkeypatch):
    progress = explain(monkeypatch, reason="tasks-starting", message="node n2 is downloading image web")
    assert progress == "it has not left node n1 yet; node n2 is downloading image web"


def test_a_failed_download_ends_the_wait(monkeypatch):
    with pytest.raises(WaitTimeout, match="node n2 cannot download image web"):
        explain(monkeypatch, reason="download-failed", message="node n2 cannot download image web", needs_user=True)
