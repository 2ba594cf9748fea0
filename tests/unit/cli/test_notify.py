"""The `notify` commands."""

from unittest.mock import Mock

import pytest

from cloudless.adapters.notifications.process import TIMEOUT_S
from cloudless.client.operations.monitoring.notifications import send_test_notification
from cloudless.client.transport import rpc_catalog
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.rpc.v1 import notification_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator

URL = "json://localhost/token"


@pytest.fixture
def coordinator():
    coordinator = FakeCoordinator()
    yield coordinator
    coordinator.stop()


def test_the_url_comes_from_an_argument_or_a_file(coordinator):
    requests = []

    def set_destination(request):
        requests.append((request.name, request.url, request.heartbeat))
        return pb.SetDestinationResponse(replaced=len(requests) > 1)

    coordinator.answer(rpc_catalog.SET_DESTINATION, set_destination)
    assert run(coordinator, "notify", "add", "ops", URL).stdout == "destination/ops added\n"
    updated = run(coordinator, "notify", "add", "ops", "--heartbeat", "-f", "-", stdin=f"{URL}\n")
    assert updated.stdout == "destination/ops updated\n"
    assert run(coordinator, "notify", "add", "ops", URL, "-f", "-").exit_code == 2
    assert "needs a name" in run(coordinator, "notify", "add", URL).stderr
    assert requests == [("ops", URL, False), ("ops", URL, True)]


def test_a_failed_test_is_an_error(coordinator):
    coordinator.answer(rpc_catalog.TEST_DESTINATION, pb.TestDestinationResponse(error="Connection refused"))
    result = run(coordinator, "notify", "test", "ops")
    assert (result.exit_code, result.stdout) == (3, "")
    assert "cannot send to the destination ops: Connection refused" in result.stderr


def test_a_test_may_take_as_long_as_a_real_delivery():
    client = Mock(timeout_s=10, call=Mock(return_value=pb.TestDestinationResponse()))
    send_test_notification(client, "ops")
    assert deadline_s(Mock(time_remaining=lambda: client.call.call_args.kwargs["timeout_s"])) >= TIMEOUT_S


def test_only_a_destination_whose_last_delivery_succeeded_is_listed_as_ok(coordinator):
    states = {
        "- nothing sent yet": {},
        "ok": {"last_sent_at_ms": 1},
        "failing: timed out": {"last_sent_at_ms": 1, "last_error": "timed out"},
        "paused": {"last_sent_at_ms": 1, "paused": True},
    }
    destinations = [pb.DestinationInfo(name="ops", service="JSON", **fields) for fields in states.values()]
    coordinator.answer(rpc_catalog.LIST_DESTINATIONS, pb.ListDestinationsResponse(destinations=destinations))
    for line, state in zip(run(coordinator, "notify", "list").stdout.splitlines()[1:], states, strict=True):
        assert " ".join(line.split()).endswith(state)
